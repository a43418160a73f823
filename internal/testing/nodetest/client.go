package nodetest

import (
	"context"
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/record"
	"chronik/internal/testing/txntest"
)

// NewClient returns a client on the test's machine. The end of the test closes it.
func NewClient(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	if kind := machineOf(t).producers; kind != "" {
		opts = append([]kgo.Opt{kind.Versions()}, opts...)
	}
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.Dialer(Dial(t)), kgo.WithDecompressor(&decompressor{usual: kgo.DefaultDecompressor()})}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.CloseAllowingRebalance)
	return client
}

// Client returns a client that does not compress, because how much segments contain would depend on
// the sizes of its batches.
func (n *Node) Client(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	addrs, _ := n.Serves()
	return NewClient(t, append([]kgo.Opt{kgo.SeedBrokers(addrs...), kgo.AllowAutoTopicCreation(), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.RetryTimeout(2 * time.Minute), kgo.RecordDeliveryTimeout(5 * time.Minute)}, opts...)...)
}

// Client returns a client of the nodes that run.
func (c *Cluster) Client(opts ...kgo.Opt) *kgo.Client {
	c.T.Helper()
	var seeds []string
	for _, n := range c.Nodes {
		if n != nil {
			addrs, _ := n.Serves()
			seeds = append(seeds, addrs...)
		}
	}
	return NewClient(c.T, append([]kgo.Opt{kgo.SeedBrokers(seeds...), kgo.MetadataMinAge(20 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond })}, opts...)...)
}

// TLS replaces kgo.DialTLSConfig, which would use the operating system's network.
func TLS(t *testing.T, conf *tls.Config) kgo.Opt {
	dial := Dial(t)
	conf = conf.Clone()
	conf.ServerName = "127.0.0.1"
	return kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		secure := tls.Client(conn, conf)
		if err := secure.HandshakeContext(ctx); err != nil {
			_ = conn.Close() // the handshake has the error
			return nil, err
		}
		return secure, nil
	})
}

// decompressor avoids franz-go's zstd decoder. Its finalizer closes a channel of the bubble from
// outside, which ends the process.
type decompressor struct {
	usual  kgo.Decompressor
	codecs record.Codecs
}

func (d *decompressor) Decompress(src []byte, codec kgo.CompressionCodecType) ([]byte, error) {
	if codec == kgo.CodecZstd {
		return d.codecs.Decompress(nil, record.Zstd, src, record.DefaultMaxUncompressed)
	}
	return d.usual.Decompress(src, codec)
}

// AddOffsets does what a producer does before TxnOffsetCommit: one that keeps its epoch adds the
// group to its transaction.
func AddOffsets(t *testing.T, client *kgo.Client, commit *kmsg.TxnOffsetCommitRequest) {
	t.Helper()
	if Producers(t) == txntest.NewEpochs {
		return
	}
	add := kmsg.NewPtrAddOffsetsToTxnRequest()
	add.TransactionalID, add.Group, add.ProducerID, add.ProducerEpoch = commit.TransactionalID, commit.Group, commit.ProducerID, commit.ProducerEpoch
	if resp, err := add.RequestWith(t.Context(), client); err != nil || resp.ErrorCode != 0 {
		t.Fatalf("AddOffsetsToTxn: %+v, %v", resp, err)
	}
}
