package source

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"chronik/internal/base/kafka"
	"chronik/internal/base/kerberos"
	"chronik/internal/base/lists"
	"chronik/internal/base/login"
	"chronik/internal/cluster/metadata"
)

const (
	dialMax = 10 * time.Second
	// RequestMax limits a request to the source, the controller or another node.
	RequestMax = 30 * time.Second
	// ResponseMax limits a response of the source, and with it the size of a batch, in bytes.
	ResponseMax = 256 << 20
)

// Client is a client of a link's source. It connects at the first request.
type Client struct {
	*kgo.Client
	Link       *metadata.Link
	Properties login.Properties
}

// Dial opens a connection.
type Dial = func(ctx context.Context, network, address string) (net.Conn, error)

// New returns a client of a link's source that logs in with settings, which were parsed from p.
func New(l *metadata.Link, p login.Properties, settings *login.Settings, machine login.Machine, dial Dial) (*Client, error) {
	conf, err := settings.TLSConfig()
	if err != nil {
		return nil, err
	}
	mechanism, err := settings.SASL(machine)
	if err != nil {
		return nil, err
	}
	opts := []kgo.Opt{
		kgo.SeedBrokers(l.Bootstrap...), kgo.ClientID("chronik-link"), kgo.Dialer(withTLS(dial, conf)), kgo.DisableClientMetrics(),
		kgo.RequestTimeoutOverhead(RequestMax), kgo.RetryTimeout(5 * time.Second), kgo.BrokerMaxReadBytes(ResponseMax),
		kgo.MetadataMinAge(100 * time.Millisecond),
	}
	if mechanism != nil {
		opts = append(opts, kgo.SASL(mechanism))
	}
	client, err := kgo.NewClient(opts...)
	if err != nil {
		return nil, err
	}
	return &Client{Client: client, Link: l, Properties: p}, nil
}

func withTLS(dial Dial, conf *tls.Config) Dial {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, dialMax)
		defer cancel()
		conn, err := dial(ctx, network, address)
		if err != nil || conf == nil {
			return conn, err
		}
		named := conf.Clone()
		named.ServerName, _, _ = net.SplitHostPort(address) // Dial has accepted the address
		secure := tls.Client(conn, named)
		if err := secure.HandshakeContext(ctx); err != nil {
			_ = conn.Close() // report the handshake's error, not this one
			return nil, fmt.Errorf("TLS with %s: %w", address, login.WithAdvice(err))
		}
		return secure, nil
	}
}

// Catalog is the source's metadata: its brokers and topics.
type Catalog struct {
	ClusterID string
	Brokers   int
	// FirstBroker is the ID of one of the brokers.
	FirstBroker int32
	Addresses   []string // the addresses of all brokers
	Topics      map[string]*Topic
}

// Topic is a topic of the source.
type Topic struct {
	Name       string
	ID         kafka.TopicID // zero if the source has no topic IDs
	Internal   bool
	Replicas   int
	Err        error
	Partitions []Partition // by index
}

// Partition is a partition of the source.
type Partition struct {
	Leader      kafka.BrokerID    // negative if there is none
	LeaderEpoch kafka.LeaderEpoch // negative if the source does not say
}

// Catalog returns the named topics; if topics is nil, all topics that the link's credentials may
// describe. It fails if the cluster that responds is not the link's source.
func (s *Client) Catalog(ctx context.Context, topics []string) (*Catalog, error) {
	ctx, cancel := context.WithTimeout(ctx, RequestMax)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation = false
	for _, name := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, s.Client)
	if err != nil {
		return nil, fmt.Errorf("ask %s for its topics: %w%s", strings.Join(s.Link.Bootstrap, ","), err, s.renewal(err))
	}
	if resp.Version < 4 { // older brokers create the topics that a client asks for, and lack Fetch v4
		return nil, errors.New("the source is older than Kafka 0.11; upgrade it first")
	}
	c := &Catalog{Brokers: len(resp.Brokers), Topics: map[string]*Topic{}}
	if len(resp.Brokers) > 0 {
		c.FirstBroker = resp.Brokers[0].NodeID
	}
	c.Addresses = lists.Map(resp.Brokers, func(b kmsg.MetadataResponseBroker) string { return net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))) })
	c.ClusterID = kafka.OrEmpty(resp.ClusterID)
	if s.Link.ClusterID != "" && c.ClusterID != s.Link.ClusterID {
		return nil, fmt.Errorf("cluster %q responds at %s, but link %s copies cluster %s; correct the address with `chronik link update`",
			c.ClusterID, strings.Join(s.Link.Bootstrap, ","), s.Link.Name, s.Link.ClusterID)
	}
	for _, rt := range resp.Topics {
		if rt.Topic == nil {
			continue
		}
		t := &Topic{Name: *rt.Topic, ID: rt.TopicID, Internal: rt.IsInternal, Err: kerr.ErrorForCode(rt.ErrorCode),
			Partitions: slices.Repeat([]Partition{{kafka.NoLeader, kafka.NoLeaderEpoch}}, len(rt.Partitions))}
		for _, p := range rt.Partitions {
			t.Replicas = max(t.Replicas, len(p.Replicas))
			if p.Partition >= 0 && int(p.Partition) < len(t.Partitions) {
				t.Partitions[p.Partition] = Partition{kafka.BrokerID(p.Leader), kafka.LeaderEpoch(p.LeaderEpoch)}
			}
		}
		c.Topics[t.Name] = t
	}
	return c, nil
}

// renewal returns advice, to append to an error, on how to replace stored credentials that the
// source refuses; "" for other errors.
func (s *Client) renewal(err error) string {
	switch {
	case !errors.Is(err, kerr.SaslAuthenticationFailed) && !errors.Is(err, kerberos.ErrNoTicket) || s.Link.Login == "":
		return ""
	case s.Link.Login == OwnLogin(s.Link.Name):
		return "; correct links/" + s.Link.Login + " on the nodes"
	}
	return "; give a new login with `chronik link update " + s.Link.Name + " --source-config FILE`"
}

// Name identifies a partition in both clusters.
type Name struct {
	Topic string
	Index int32
}

func (n Name) String() string { return fmt.Sprintf("%s-%d", n.Topic, n.Index) }

// Special values for the position argument of Client.Offsets.
const (
	Latest   int64 = -1
	Earliest int64 = -2
)

// Offsets returns the log starts or the high watermarks of partitions. Partitions without an answer
// are omitted, and the error is the cause for one of them.
func (s *Client) Offsets(ctx context.Context, position int64, partitions []Name) (map[Name]kafka.Offset, error) {
	return s.offsetsAs(ctx, asConsumer, position, partitions)
}

// Replica IDs in ListOffsets. With the ID of a debugging tool, the broker returns the log end
// instead of the high watermark.
const asConsumer, asDebugger int32 = -1, -2

// Settled returns an error if a source leader has records beyond ends, the high watermarks. A slow
// replica can hold back the high watermark for longer than a cutover waits, and these records would
// be acknowledged after the cutover.
func (s *Client) Settled(ctx context.Context, partitions []Name, ends map[Name]kafka.Offset) error {
	logEnds, err := s.offsetsAs(ctx, asDebugger, Latest, partitions)
	for _, n := range partitions {
		if logEnds[n] > ends[n] {
			return fmt.Errorf("%s has records from offset %d on that the source's replicas have not committed yet", n, ends[n])
		}
	}
	if e, ok := errors.AsType[*kerr.Error](err); ok && !e.Retriable { // the source refuses requests with the debugging replica ID
		return nil
	}
	return err
}

func (s *Client) offsetsAs(ctx context.Context, replica int32, position int64, partitions []Name) (map[Name]kafka.Offset, error) {
	found := map[Name]kafka.Offset{}
	if len(partitions) == 0 {
		return found, nil
	}
	ctx, cancel := context.WithTimeout(ctx, RequestMax)
	defer cancel()
	req, at := kmsg.NewPtrListOffsetsRequest(), map[string]int{}
	req.ReplicaID = replica
	for _, n := range partitions {
		if _, ok := at[n.Topic]; !ok {
			at[n.Topic], req.Topics = len(req.Topics), append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: n.Topic})
		}
		p, t := kmsg.NewListOffsetsRequestTopicPartition(), &req.Topics[at[n.Topic]]
		p.Partition, p.Timestamp = n.Index, position
		t.Partitions = append(t.Partitions, p)
	}
	resp, err := req.RequestWith(ctx, s.Client)
	if resp == nil {
		return found, err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if n := (Name{t.Topic, p.Partition}); p.ErrorCode != 0 {
				err = fmt.Errorf("list the offsets of %s: %w", n, kerr.ErrorForCode(p.ErrorCode))
			} else if p.Offset >= 0 {
				found[n] = kafka.Offset(p.Offset)
			}
		}
	}
	if err == nil && len(found) < len(partitions) {
		err = fmt.Errorf("the source has returned the offsets of only %d of %d partitions", len(found), len(partitions))
	}
	return found, err
}

// Versions returns the requests that a broker of the source knows.
func (s *Client) Versions(ctx context.Context) (*kversion.Versions, error) {
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName, req.ClientSoftwareVersion = "chronik", "link"
	resp, err := req.RequestWith(ctx, s.Client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, err
	}
	return kversion.FromApiVersionsResponse(resp), nil
}

// ErrNoAPI means that the source does not support a request: it is an old release, or a managed
// service with its own administration.
var ErrNoAPI = errors.New("the source does not support the request")

// WhyFailed adds the cause to an error: the permission that is missing, or the request that the
// source does not support.
func (s *Client) WhyFailed(ctx context.Context, key kmsg.Key, right string, err error) error {
	if errors.Is(err, kerr.ClusterAuthorizationFailed) {
		return fmt.Errorf("the login lacks %s on the source's cluster", right)
	}
	if v, failed := s.Versions(ctx); errors.Is(err, kerr.UnsupportedVersion) || failed == nil && !v.HasKey(key.Int16()) {
		return fmt.Errorf("%w %s", ErrNoAPI, key.Name())
	}
	return fmt.Errorf("%s at the source: %w", key.Name(), err)
}

// OwnLogin returns the value of metadata.Link.Login for credentials that operators put in a file on
// each node, which is that file's name.
func OwnLogin(link string) string { return link + ".properties" }
