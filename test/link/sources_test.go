//go:build integration

package link

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/record"
	"chronik/internal/testing/txntest"
)

func TestThreeBrokers(t *testing.T) {
	k := startKafka(t, currentKafka, 3)
	k.run("logins", logIn)
	k.run("history", copyHistory)
	k.run("migration", migrate)
	k.run("truncation", truncate)
}

func TestKafka2(t *testing.T) {
	k := startKafka(t, oldKafka, 1)
	k.run("logins", logIn)
	k.run("history", copyHistory)
	k.run("formats", copyOldFormats)
	k.run("migration", migrate)
}

// batch returns records with 7 keys.
func batch(topic, value string, n int) (records []*kgo.Record) {
	for i := range n {
		records = append(records, &kgo.Record{Topic: topic, Key: fmt.Append(nil, i%7), Value: fmt.Append(nil, value, i, padding)})
	}
	return records
}

func produce(t *testing.T, cl *kgo.Client, records ...*kgo.Record) {
	t.Helper()
	if err := cl.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

// logIn gives a link each kind of login in turn.
func logIn(t *testing.T, k *apache) {
	const topic = "old-logins"
	k.createTopic(topic, 1)
	k.allowLink("User:CN=link")
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		part := func(text string) string { return base64.RawURLEncoding.EncodeToString([]byte(text)) }
		user, _, _ := r.BasicAuth()
		claims := fmt.Sprintf(`{"sub":%q,"iat":%d,"exp":%d}`, user, time.Now().Unix()-5, time.Now().Unix()+600)
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"access_token":"%s.%s."}`, part(`{"alg":"none"}`), part(claims))
	}))
	defer issuer.Close()
	user, dir := ` required username="link" password="`+password+`";`, t.TempDir()
	truststore, keystore := filepath.Join(dir, "truststore.jks"), filepath.Join(dir, "keystore.p12")
	for _, command := range [][]string{
		{"keytool", "-J-XX:TieredStopAtLevel=1", "-importcert", "-noprompt", "-file", k.certFile, "-storetype", "JKS", "-keystore", truststore, "-storepass", "changeit"},
		{"openssl", "pkcs12", "-export", "-in", k.certFile, "-inkey", k.keyFile, "-out", keystore, "-passout", "pass:changeit"},
	} {
		if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", command[0], err, out)
		}
	}
	c, there := startTarget(t, 1), client(t, k.apps)
	for _, tc := range []struct{ address, file, want string }{
		{k.sasl[0], k.login("PLAIN", `plain.PlainLoginModule required username="link" password="wrong";`), "SASL_AUTHENTICATION_FAILED"},
		{k.sasl[0], writeFile(t, "security.protocol=PLAINTEXT"), "TLS"},
		{k.sasl[0], writeFile(t, "security.protocol=SSL", "ssl.truststore.location="+truststore), "SASL"},
		{k.certs[0], writeFile(t, "security.protocol=SSL", "ssl.truststore.location="+truststore), "check the address and the login"}, // Java's alert varies,
		{k.apps[0], k.scram(), "TLS"},
	} {
		if _, err := c.try("create", tc.address, "--source-config", tc.file); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%v, want a refusal with %s", err, tc.want)
		} else {
			t.Log(err)
		}
	}
	c.link("create", k.sasl[0], "--source-config", k.scram(), "--topics", topic)
	for _, tc := range []struct{ address, file string }{
		{k.sasl[0], k.login("PLAIN", "plain.PlainLoginModule"+user)},
		{k.sasl[0], k.login("SCRAM-SHA-256", "scram.ScramLoginModule"+user)},
		{k.sasl[0], k.login("OAUTHBEARER", `oauthbearer.OAuthBearerLoginModule required clientId="link" clientSecret="s" extension_pool="p";`,
			"sasl.oauthbearer.token.endpoint.url="+issuer.URL)},
		{k.certs[0], writeFile(t, "security.protocol=SSL", "ssl.truststore.location="+truststore, "ssl.keystore.location="+keystore,
			"ssl.keystore.type=PKCS12", "ssl.keystore.password=changeit", "ssl.key.password=changeit")},
	} {
		c.link("update", "--source", tc.address, "--source-config", tc.file)
		produce(t, there, batch(topic, "", 10)...)
		c.awaitCopy(k, topic)
	}
}

// batchesOf returns the batches of a topic's first segment.
func batchesOf(ctx context.Context, cl *kgo.Client, topic string) (batches []record.Batch, err error) {
	topics, err := kadm.NewClient(cl).ListTopics(ctx, topic)
	if err != nil {
		return nil, err
	}
	req, p := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
	p.PartitionMaxBytes = 1 << 20
	req.Topics = []kmsg.FetchRequestTopic{{Topic: topic, TopicID: topics[topic].ID, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	resp, err := req.RequestWith(ctx, cl.Broker(int(topics[topic].Partitions[0].Leader)))
	if err != nil {
		return nil, err
	}
	for b, rest, _ := record.Next(resp.Topics[0].Partitions[0].RecordBatches); b != nil; b, rest, _ = record.Next(rest) {
		batches = append(batches, b)
	}
	return batches, nil
}

// copyHistory copies what Kafka's cleaner leaves of transactions and tombstones, a log that begins
// inside a transaction, a large batch, and timestamps of the broker, under a quota of the source.
func copyHistory(t *testing.T, k *apache) {
	topics := []string{"old-cleaned", "old-trimmed", "old-large"}
	k.createTopic("old-cleaned", 1, "cleanup.policy=compact", "segment.ms=100", "min.cleanable.dirty.ratio=0.001", "delete.retention.ms=100")
	k.createTopic("old-trimmed", 1, "message.timestamp.type=LogAppendTime")
	k.createTopic("old-large", 1, "max.message.bytes=10000000")
	plain := client(t, k.apps, kgo.ProducerBatchMaxBytes(8<<20), kgo.ProducerBatchCompression(kgo.NoCompression()))
	for i, codec := range codecs {
		cl := client(t, k.apps, txntest.InTurn(i).Producer(fmt.Sprint("history-", i), kgo.ProducerBatchCompression(codec))...)
		for round := range 3 {
			records := slices.Concat(batch("old-cleaned", "", 20), batch("old-trimmed", "", 20),
				[]*kgo.Record{{Topic: "old-cleaned", Key: fmt.Append(nil, "own ", i, round), Value: []byte("v")}, {Topic: "old-cleaned", Key: []byte("3")}})
			if err := send(t.Context(), cl, true, (i+round)%2 == 1, records); err != nil {
				t.Fatal(err)
			}
		}
		produce(t, plain, &kgo.Record{Topic: "old-large", Value: make([]byte, (1+i)<<20)})
	}
	eventually(t, "the cleaner has left empty batches, and removed markers", func(ctx context.Context) error {
		produce(t, plain, &kgo.Record{Topic: "old-cleaned", Key: []byte("roll"), Value: []byte("v")})
		batches, err := batchesOf(ctx, plain, "old-cleaned")
		empty := slices.ContainsFunc(batches, func(b record.Batch) bool { return b.Count() == 0 })
		markers := len(slices.DeleteFunc(batches, func(b record.Batch) bool { return !b.Control() || b.Count() == 0 }))
		if !empty || markers == 3*len(codecs) {
			return errors.Join(err, fmt.Errorf("empty batches: %t, %d markers", empty, markers))
		}
		return nil
	})
	k.configure("old-cleaned", "delete.retention.ms", "86400000")
	trim := kadm.Offsets{}
	trim.AddOffset("old-trimmed", 0, 10, -1)
	if done, err := k.admin.DeleteRecords(t.Context(), trim); err != nil || done.Error() != nil {
		t.Fatal(err, done.Error())
	}
	quota := []kadm.AlterClientQuotaEntry{{Entity: kadm.ClientQuotaEntity{{Type: "user", Name: new("link")}},
		Ops: []kadm.AlterClientQuotaOp{{Key: "consumer_byte_rate", Value: 1e6}}}}
	setQuota := func() {
		if done, err := k.admin.AlterClientQuotas(t.Context(), quota); err != nil || done[0].Err != nil {
			t.Fatal(err, done)
		}
	}
	setQuota()
	c := startTarget(t, 1)
	c.link("create", k.sasl[0], "--source-config", k.scram(), "--topics", strings.Join(topics, ","))
	c.awaitCopy(k, topics...)
	quota[0].Ops[0].Remove = true
	setQuota()
	c.finish(k, topics...)
}

// finish restarts the nodes, which compare their logs with the source, and moves the topics.
func (c *target) finish(k *apache, topics ...string) {
	c.t.Helper()
	c.Kill()
	c.Start()
	there := client(c.t, k.apps, kgo.DisableIdempotentWrite())
	for _, topic := range topics {
		produce(c.t, there, batch(topic, "last", 1)...)
	}
	c.awaitCopy(k, topics...)
	for _, topic := range topics {
		checkEqual(c.t, k.apps, c.Bootstrap(), topic, strings.Contains(topic, "cleaned"))
	}
	c.link("verify")
}

// copyOldFormats copies messages of the formats 0 and 1, also compacted ones and before format 2.
func copyOldFormats(t *testing.T, k *apache) {
	topics := []string{"old-v0", "old-v1", "old-v1-cleaned", "old-upgraded"}
	k.createTopic("old-v0", 1, "message.format.version=0.9.0")
	k.createTopic("old-v0-lz4", 1, "message.format.version=0.9.0")
	k.createTopic("old-v1", 1, "message.format.version=0.10.2")
	k.createTopic("old-v1-cleaned", 1, "message.format.version=0.10.2", "cleanup.policy=compact", "segment.ms=100", "min.cleanable.dirty.ratio=0.001")
	k.createTopic("old-upgraded", 1, "message.format.version=0.10.2")
	write := func() {
		for i, codec := range codecs[:4] { // zstd needs format 2
			cl := client(t, k.apps, kgo.DisableIdempotentWrite(), kgo.ProducerBatchCompression(codec))
			for _, topic := range topics {
				if topic == "old-v0" && codec == kgo.Lz4Compression() { // franz-go cannot read it at the source
					topic = "old-v0-lz4"
				}
				records := batch(topic, "", 20)
				records[3].Key, records[9].Key = fmt.Append(nil, "early ", i), fmt.Append(nil, "late ", i)
				produce(t, cl, records...)
			}
		}
	}
	write()
	eventually(t, "the cleaner has run", func(context.Context) error {
		produce(t, client(t, k.apps, kgo.DisableIdempotentWrite()), batch("old-v1-cleaned", "", 1)...)
		if left := len(read(t, k.apps, "old-v1-cleaned", kgo.ReadUncommitted())); left > 60 {
			return fmt.Errorf("%d records are left", left)
		}
		return nil
	})
	c := startTarget(t, 1, "log.retention.check.interval.ms=100") // format 0 has no timestamps
	c.link("create", k.apps[0], "--topics", "old-v*,old-upgraded")
	c.awaitCopy(k, topics...)
	k.configure("old-upgraded", "message.format.version", "2.8")
	write()
	c.awaitCopy(k, append(topics, "old-v0-lz4")...)
	if got := read(t, c.Bootstrap(), "old-v0-lz4", kgo.ReadCommitted()); len(got) != 40 || string(got[39].Value) != "19"+padding {
		t.Errorf("%d records with lz4 in format 0, want 40", len(got))
	}
	c.finish(k, topics...)
}

// truncate lets a replica that lacks copied records become the leader at the source.
func truncate(t *testing.T, k *apache) {
	const topic = "old-truncated"
	req, rt := kmsg.NewPtrCreateTopicsRequest(), kmsg.CreateTopicsRequestTopic{Topic: topic, NumPartitions: -1, ReplicationFactor: -1,
		ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{1, 2}}},
		Configs:           []kmsg.CreateTopicsRequestTopicConfig{{Name: "min.insync.replicas", Value: new("1")}, {Name: "unclean.leader.election.enable", Value: new("true")}}}
	req.Topics = append(req.Topics, rt)
	there := client(t, k.apps, kgo.DisableIdempotentWrite())
	if resp, err := req.RequestWith(t.Context(), there); err != nil || resp.Topics[0].ErrorCode != 0 {
		t.Fatal(resp, err)
	}
	produce(t, there, batch(topic, "kept", 10)...)
	kept := ends(t, k.admin, topic)[topic][0].Offset // the producer may repeat a batch
	c := startTarget(t, 1)
	c.link("create", strings.Join(k.apps, ","), "--topics", topic)
	k.brokers[1].Kill()
	produce(t, there, batch(topic, "lost", 10)...)
	c.awaitCopy(k, topic)
	k.brokers[0].Kill()
	k.brokers[1].Start()
	produce(t, there, batch(topic, "other", 15)...)
	eventually(t, "the partition has stopped", func(context.Context) error {
		s, err := c.status()
		if err != nil {
			return err
		}
		if p := s.Topics[0].Partitions[0]; p.Stopped != "truncated" || !strings.Contains(p.Waits, fmt.Sprintf("offsets %d to %d", kept, p.End-1)) {
			return fmt.Errorf("%+v", p)
		}
		return nil
	})
	c.link("resume", topic+"/0", "--discard")
	eventually(t, "the leader has discarded the records", func(context.Context) error {
		s, err := c.status()
		if err == nil && s.Topics[0].Partitions[0].Stopped != "" {
			err = errors.New(s.Topics[0].Partitions[0].Waits)
		}
		return err
	})
	c.finish(k, topic)
}
