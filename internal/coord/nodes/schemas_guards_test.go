package nodes

import (
	"encoding/base64"
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// The owner of one topic can neither use up the IDs of all, nor lead changes to other subjects.
func TestSchemasRightsOfOwner(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t, nodetest.WithRegistry)
		rule := kadm.NewACLs().Topics("own").Allow("User:nobody").AllowHosts().Operations(kadm.OpAll).ResourcePatternType(kadm.ACLPatternLiteral)
		if _, err := kadm.NewClient(n.Admin).CreateACLs(testkit.Context(t, time.Minute), rule); err != nil {
			t.Fatal(err)
		}
		owner := nodetest.RegistryOf(t, n.Node)
		owner.Header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte("nobody:of nobody")))
		owner.Want("PUT", "/mode/own-value", `{"mode":"READWRITE"}`, `{"mode":"READWRITE"}`)
		owner.Want("PUT", "/config/own-key", `{"alias":"own-value"}`, `{"alias":"own-value"}`)
		owner.Want("PUT", "/mode/own-value", `{"mode":"import"}`, "40301")
		owner.Want("PUT", "/config/own-key", `{"Alias":"payroll-value"}`, "40301")
	})
}

func TestSchemasTopicGuards(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "log.sync=interval")
		ctx, client := testkit.Context(t, time.Minute), n.Client(t)
		keys := map[string]*string{metadata.SchemasKey: new("true"), "cleanup.policy": new("compact")}
		if _, err := kadm.NewClient(client).CreateTopic(ctx, 1, 1, keys, metadata.SchemasTopic); !errors.Is(err, kerr.InvalidConfig) {
			t.Fatalf("the topic inherits sync=interval: %v", err)
		}
		keys["sync"] = new("commit")
		if _, err := kadm.NewClient(client).CreateTopic(ctx, 1, 1, keys, metadata.SchemasTopic); err != nil {
			t.Fatal(err)
		}
		// The marker of a transaction would make the leader load all schemas again.
		add := kmsg.NewPtrAddPartitionsToTxnRequest()
		add.TransactionalID = "t"
		add.Topics = []kmsg.AddPartitionsToTxnRequestTopic{{Topic: metadata.SchemasTopic, Partitions: []int32{0}}}
		resp, err := add.RequestWith(ctx, client)
		if err == nil {
			err = kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
		}
		if !errors.Is(err, kerr.TopicAuthorizationFailed) {
			t.Errorf("a transaction with the topic: %v", err)
		}
	})
}
