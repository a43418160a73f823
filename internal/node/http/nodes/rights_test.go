package nodes

import (
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// A stream ends when its client loses its user, its token or its right. Other streams continue.
func TestStreamsEndWithAccess(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t, "http.reads.authorize=true")
		ctx, adm := testkit.Context(t, time.Minute), kadm.NewClient(n.Admin)
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		describe := func(user string) *kadm.ACLBuilder {
			return kadm.NewACLs().Clusters().Allow("User:" + user).AllowHosts().Operations(kadm.OpDescribe).
				ResourcePatternType(kadm.ACLPatternLiteral)
		}
		leaver := kadm.UpsertSCRAM{User: "leaver", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "of leaver"}
		must(adm.AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{leaver}))
		must(adm.CreateACLs(ctx, describe("leaver")))
		open := func(c nodetest.Caller) io.Reader {
			_, addr := n.Serves()
			req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/v1/events", nil)
			must(nil, err)
			if req.SetBasicAuth(c.User, c.Password); c.Token != "" {
				req.Header.Set("Authorization", "Bearer "+c.Token)
			}
			resp, err := nodetest.HTTP(t).Do(req)
			if err != nil || resp.StatusCode != http.StatusOK {
				t.Fatalf("%+v: %v, %v", c, resp, err)
			}
			t.Cleanup(func() { _ = resp.Body.Close() })
			return resp.Body
		}
		stays := open(nodetest.User("analyst", ""))
		ending := map[string]io.Reader{
			"user": open(nodetest.User("leaver", "")), "right": open(nodetest.User("monitor", "")), "token": open(nodetest.Caller{Token: nodetest.AliceToken}),
		}
		must(adm.AlterUserSCRAMs(ctx, []kadm.DeleteSCRAM{{User: "leaver", Mechanism: kadm.ScramSha256}}, nil))
		must(adm.DeleteACLs(ctx, describe("monitor")))
		must(nil, os.WriteFile(n.Config.HTTPTokens, nil, 0o600))
		for lost, stream := range ending {
			if _, err := io.ReadAll(stream); err != nil {
				t.Errorf("without the %s, the stream has not ended: %v", lost, err)
			}
		}
		must(adm.CreateTopic(ctx, 1, 1, nil, "afterwards"))
		for text, buf := "", make([]byte, 4096); !strings.Contains(text, "afterwards"); {
			size, err := stays.Read(buf)
			must(nil, err)
			text += string(buf[:size])
		}
	})
}

// A client without the right does not learn from a change which topics and nodes exist.
func TestChangesCheckRightsFirst(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t)
		for _, request := range []string{
			`PATCH /v1/topics/none {"partitions":2}`, `PATCH /v1/topics/none {"replicas":2}`, `PATCH /v1/topics/none {"config":{"retention.ms":"1"}}`,
			"DELETE /v1/topics/none ", "DELETE /v1/topics/none?dry_run=true ", `PUT /v1/moves/none/0 {"to":[1]}`, "DELETE /v1/moves/payroll/9 ",
			"PUT /v1/nodes/9/drain {}", "DELETE /v1/nodes/9/drain ", "DELETE /v1/nodes/9 ", `POST /v1/audit {"topic":"none"}`,
		} {
			part := strings.Split(request, " ")
			if status, text := n.Send(t, nodetest.Caller{Token: nodetest.NobodyToken}, part[0], part[1], part[2]); status != 403 {
				t.Errorf("%s: status %d: %s", request, status, text)
			}
		}
	})
}

// The refusal of a release is audited, although no request of Kafka's API has run.
func TestRefusedReleaseIsAudited(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t)
		if status, text := n.Send(t, nodetest.Caller{Token: nodetest.NobodyToken}, "PATCH", "/v1/rebalance", `{"release": {"all": true}}`); status != 403 {
			t.Errorf("status %d: %s", status, text)
		}
		n.Handlers.Audit.Close()
		audit, err := os.ReadFile(n.AuditFile)
		if want := `"request":"PATCH /v1/rebalance","right":"ALTER"`; err != nil || !strings.Contains(string(audit), want) {
			t.Errorf("the audit log lacks %s: %v\n%s", want, err, audit)
		}
	})
}
