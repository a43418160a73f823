package kafkaapi

import (
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/node/observe/auditlog"
)

// TestChangesOf checks that exactly the APIs that change the cluster for others are in the audit
// log as changes. Clients of topics and groups are not: their changes are the data.
func TestChangesOf(t *testing.T) {
	changing := []int16{19, 20, 21, 27, 30, 31, 33, 37, 42, 43, 44, 45, 47, 49, 51, 57, 64, 80, 81, 91, 92}
	for _, k := range Table() {
		req := kmsg.RequestForKey(k.Key)
		fill(reflect.ValueOf(req).Elem())
		if got := changesOf(req); len(got) > 0 != slices.Contains(changing, k.Key) {
			t.Errorf("%s: %q", k.Name(), got)
		}
	}
}

// fill adds one element to every slice.
func fill(v reflect.Value) {
	for i := range v.NumField() {
		f := v.Field(i)
		if f.Kind() == reflect.Slice {
			f.Set(reflect.MakeSlice(f.Type(), 1, 1))
			if f.Index(0).Kind() == reflect.Struct {
				fill(f.Index(0))
			}
		}
	}
}

// TestAuditOfAutoCreation: a topic that a Metadata request creates is a change, one that it
// describes is not.
func TestAuditOfAutoCreation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		file := filepath.Join(t.TempDir(), "audit.log")
		var err error
		if c.Audit, err = auditlog.Open(file, 1, c.Clock, slog.New(slog.DiscardHandler)); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			req := metadataRequest(9, "new")
			req.AllowAutoTopicCreation = true
			call[*kmsg.MetadataResponse](c, 9, req)
		}
		c.Audit.Close()
		text, err := os.ReadFile(file)
		if log := string(text); err != nil || strings.Count(log, "\n") != 1 || !strings.Contains(log, `"api":"Metadata","changes":["topic new"]}`) {
			t.Errorf("%v\n%s", err, log)
		}
	})
}

func TestAuditOfValues(t *testing.T) {
	quotas := &kmsg.AlterClientQuotasRequest{Entries: []kmsg.AlterClientQuotasRequestEntry{{
		Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "user", Name: new("bob")}},
		Ops:    []kmsg.AlterClientQuotasRequestEntryOp{{Key: "a", Value: 1 << 20}, {Key: "b", Remove: true}},
	}}}
	configs := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "1",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "super.users", Value: new("User:bob")}, {Name: "ssl.key.password", Value: new("secret")}},
	}}}
	want := []string{"quota of user bob: a=1048576", "quota of user bob: b deleted",
		"set broker 1: super.users=User:bob", "set broker 1: ssl.key.password"}
	if got := append(changesOf(quotas), changesOf(configs)...); !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestAuditOfRelease(t *testing.T) {
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{Topic: "orders", Partitions: make([]kmsg.AlterPartitionAssignmentsRequestTopicPartition, 1)}}
	SetRelease(&req.Topics[0].Partitions[0])
	if got := changesOf(req); !slices.Equal(got, []string{"replicas of orders/0: released"}) {
		t.Errorf("%q", got)
	}
}
