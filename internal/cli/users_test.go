package cli

import (
	"cmp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

var openAccess = []string{"--set", "acl=true", "--set", "allow.everyone.if.no.acl.found=true"}

func TestHalfChangedPasswordsAreNamed(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := t.TempDir()
		node := harness.StartNode(t, "--data", dir)
		addr := node.Ready(t)
		const sha256, sha512 = kadm.ScramSha256, kadm.ScramSha512
		set := func(user string, mechanisms ...kadm.ScramMechanism) { // as Kafka's tools do
			t.Helper()
			for _, m := range mechanisms {
				change := []kadm.UpsertSCRAM{{User: user, Mechanism: m, Iterations: 4096, Password: "new"}}
				results, err := kadm.NewClient(harness.Connect(t, addr)).AlterUserSCRAMs(t.Context(), nil, change)
				if err := cmp.Or(err, results.Error()); err != nil {
					t.Fatal(err)
				}
			}
		}
		wantOld := func(mechanism string) {
			t.Helper()
			_, list, notes := harness.Run(t, "user", "list", "--json", "-b", addr)
			_, status, _ := harness.Run(t, "cluster", "status", "-b", addr)
			named := strings.Contains(list, `"old_password": "`+mechanism) &&
				strings.Contains(notes, "works with "+mechanism+"; `chronik user password ann`") &&
				strings.Contains(status, `"ann" (`+mechanism+")")
			quiet := !strings.Contains(list+notes+status, "password")
			if mechanism != "" && !named || mechanism == "" && !quiet {
				t.Errorf("want the old password of %q:\n%s%s%s", mechanism, list, notes, status)
			}
		}
		set("one", sha512, sha512)
		set("two", sha256, sha512, sha512, sha256)
		harness.RunSteps(t, addr, []harness.Step{{Stdin: "first\n", Args: "user add ann"}})
		wantOld("")
		for _, changed := range []kadm.ScramMechanism{sha256, sha512} {
			old := map[kadm.ScramMechanism]kadm.ScramMechanism{sha256: sha512, sha512: sha256}[changed]
			for _, cure := range []string{"user password ann", "user password ann --end-connections", ""} {
				set("ann", changed, changed)
				wantOld(old.String())
				if cure == "" {
					set("ann", old)
				} else {
					harness.RunSteps(t, addr, []harness.Step{{Stdin: "second\n", Args: cure}})
				}
				wantOld("")
			}
		}
		harness.RunSteps(t, addr, []harness.Step{{Stdin: "second\n", Args: "user password one"}})
		wantOld("")

		set("ann", sha512)
		node.Stop(t)
		addr = harness.StartNode(t, "--data", dir).Ready(t)
		wantOld("SCRAM-SHA-256")
	})
}

func TestRightsOfANameAreListed(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir(), openAccess...)
		const ofRole = "the name sam has the ACL ALLOW Role:hr READ on topic payroll"
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: "first\n", Args: "user add sam"},
			{Args: "role add hr sam"},
			{Args: "acl allow Role:hr read payroll"},
			{Args: "acl allow sam write orders"},
			{Args: "user remove sam --dry-run", Want: "`chronik acl remove sam`"},
			{Args: "user remove sam --dry-run --json", Want: `"name": "payroll"`},
			{Args: "user remove sam", Want: ofRole},
			{Stdin: "second\n", Args: "user add sam", Want: ofRole},
			{Args: "user remove sam", Want: "would pass to a new user sam"},
			{Stdin: "third\n", Args: "user add sam", Want: "without a terminal, the command does not ask"},
			{Args: "acl why sam read payroll", Want: "allowed"},
		})
		if code, _, notes := harness.RunWith(t, "first\n", "user", "add", "sam2"); code != 0 || notes != "" {
			t.Errorf("a name without permissions: exit code %d\n%s", code, notes)
		}
	})
}
