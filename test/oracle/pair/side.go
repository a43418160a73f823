package pair

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Side is one of the two servers and its responses.
type Side struct {
	T      testing.TB
	Name   string
	Addr   string
	IDs    []string            // random IDs in the order of their first occurrence
	Topics map[string][16]byte // topics whose random ID is replaced by the name
	Said   []Answer
	Broker int32 // the broker's ID

	// Ordered makes the order of lists significant.
	Ordered bool
	// Eventually is the time that the server may need to apply an acknowledged change.
	Eventually time.Duration
	// Patience is the timeout of a response, by default 30 s.
	Patience time.Duration
	// KeepOpen keeps all connections open: kfake removes members whose connection is closed.
	KeepOpen bool
	// EpochBase is subtracted from the epochs of consumer groups (KIP-848), because the servers
	// start counting at different values.
	EpochBase int32
	// From is the local address of connections; nil for the usual one.
	From net.IP
	// Served reports whether a version is compared; nil means all. Other versions are not sent.
	Served func(key, version int16) bool
}

// Answer is a response in a comparable form.
type Answer struct {
	What string // the request
	Body any
}

// Call sends a request on its own connection and records the response. It returns nil if there is
// none.
func Call[R kmsg.Response](s *Side, version int16, req kmsg.Request) (none R) {
	s.T.Helper()
	if r, ok := s.Start(version, req)().(R); ok {
		return r
	}
	return none
}

// Start sends a request. The returned function waits for the response and records it.
func (s *Side) Start(version int16, req kmsg.Request) func() kmsg.Response {
	s.T.Helper()
	if s.Served != nil && !s.Served(req.Key(), version) {
		return func() kmsg.Response { return nil }
	}
	c := s.Dial()
	wait := s.StartOn(c, version, req)
	return func() kmsg.Response {
		if !s.KeepOpen {
			defer func() { _ = c.Close() }()
		}
		return wait()
	}
}

// Dial opens a connection, which is closed at the end of the test.
func (s *Side) Dial() net.Conn {
	s.T.Helper()
	c, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: s.From}}).Dial("tcp", s.Addr)
	if err != nil {
		s.T.Fatalf("%s: %v", s.Name, err)
	}
	s.T.Cleanup(func() { _ = c.Close() })
	return c
}

// StartOn is Start on a connection that stays open.
func (s *Side) StartOn(c net.Conn, version int16, req kmsg.Request) func() kmsg.Response {
	s.T.Helper()
	req.SetVersion(version)
	what := fmt.Sprintf("%s v%d", kmsg.NameForKey(req.Key()), version)
	asked, _ := json.Marshal(req)
	if _, err := c.Write(frame(version, req)); err != nil {
		s.T.Fatalf("%s: %s: %v", s.Name, what, err)
	}
	return func() kmsg.Response {
		what += " " + s.hide(string(asked))
		began := time.Now()
		resp, err := s.receive(c, version, req)
		if took := time.Since(began); took > 5*time.Second {
			s.T.Logf("%s took %v for %s", s.Name, took, what)
		}
		if err != nil {
			s.Said = append(s.Said, Answer{what, "no answer: " + err.Error()})
			return nil
		}
		s.note(what, resp)
		return resp
	}
}

func frame(version int16, req kmsg.Request) []byte {
	req.SetVersion(version)
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID("c")).AppendRequest(nil, req, 7)
}

func (s *Side) receive(c net.Conn, version int16, req kmsg.Request) (kmsg.Response, error) {
	patience := cmp.Or(s.Patience, 30*time.Second)
	if err := c.SetDeadline(time.Now().Add(patience)); err != nil {
		return nil, err
	}
	var size [4]byte
	if _, err := io.ReadFull(c, size[:]); err != nil {
		if ne, ok := err.(net.Error); ok && ne.Timeout() {
			return nil, fmt.Errorf("timeout after %v", patience)
		}
		return nil, fmt.Errorf("connection closed")
	}
	body := make([]byte, binary.BigEndian.Uint32(size[:]))
	if _, err := io.ReadFull(c, body); err != nil {
		return nil, err
	}
	resp := req.ResponseKind()
	resp.SetVersion(version)
	body = body[4:]
	if resp.IsFlexible() && req.Key() != 18 {
		body = body[1:]
	}
	return resp, resp.ReadFrom(body)
}

// Silent sends a request without a response and records whether the server kept the connection.
func (s *Side) Silent(version int16, req kmsg.Request) {
	s.T.Helper()
	if s.Served != nil && !s.Served(req.Key(), version) {
		return
	}
	c, err := net.Dial("tcp", s.Addr)
	if err != nil {
		s.T.Fatalf("%s: %v", s.Name, err)
	}
	defer func() { _ = c.Close() }()
	req.SetVersion(version)
	asked, _ := json.Marshal(req)
	_, _ = c.Write(frame(version, req))
	after := kmsg.NewPtrApiVersionsRequest() // processed after the earlier request
	_, _ = c.Write(frame(0, after))
	body := "kept"
	if _, err := s.receive(c, 0, after); err != nil {
		body = "closed"
	}
	s.Said = append(s.Said, Answer{fmt.Sprintf("%s v%d %s", kmsg.NameForKey(req.Key()), version, s.hide(string(asked))), body})
}

// Last returns the last response, nil if there is none.
func (s *Side) Last() *Answer {
	if len(s.Said) == 0 {
		return nil
	}
	return &s.Said[len(s.Said)-1]
}

// ID replaces a random ID by its number, in earlier responses, too.
func (s *Side) ID(id string) {
	if id == "" || slices.Contains(s.IDs, id) {
		return
	}
	s.IDs = append(s.IDs, id)
	for i := range s.Said {
		s.Said[i].Body = s.replace(s.Said[i].Body, id, fmt.Sprintf("<%d>", len(s.IDs)-1))
	}
}

// NewTopic returns a row of CreateTopics. configs alternates between keys and values.
func NewTopic(name string, partitions int32, replication int16, configs ...string) kmsg.CreateTopicsRequestTopic {
	t := kmsg.NewCreateTopicsRequestTopic()
	t.Topic, t.NumPartitions, t.ReplicationFactor = name, partitions, replication
	for i := 0; i < len(configs); i += 2 {
		c := kmsg.NewCreateTopicsRequestTopicConfig()
		c.Name, c.Value = configs[i], &configs[i+1]
		t.Configs = append(t.Configs, c)
	}
	return t
}

// Create creates topics and learns their IDs. The response is not compared.
func (s *Side) Create(topics ...kmsg.CreateTopicsRequestTopic) {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics, req.TimeoutMillis = topics, 10_000
	said := len(s.Said)
	resp := Call[*kmsg.CreateTopicsResponse](s, 7, req)
	s.Said = s.Said[:said]
	if resp == nil || len(resp.Topics) != len(topics) {
		s.T.Fatalf("%s: create topics: %+v", s.Name, resp)
	}
	for _, t := range resp.Topics {
		if t.ErrorCode != 0 {
			s.T.Fatalf("%s: create topic: %+v", s.Name, t)
		}
		s.Topics[t.Topic] = t.TopicID
		for p := range t.NumPartitions {
			s.awaitLeader(t.Topic, p)
		}
	}
}

// awaitLeader waits for a server that responds to a creation before it leads the partition.
func (s *Side) awaitLeader(topic string, partition int32) {
	if s.Eventually == 0 {
		return
	}
	req := &kmsg.ListOffsetsRequest{ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{{Topic: topic,
		Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Partition: partition, Timestamp: -1}}}}}
	for range 600 {
		resp := Call[*kmsg.ListOffsetsResponse](s, 1, req)
		s.Said = s.Said[:len(s.Said)-1]
		if resp != nil && resp.Topics[0].Partitions[0].ErrorCode == 0 {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
	s.T.Fatalf("%s does not lead %s-%d", s.Name, topic, partition)
}

// Know replaces a topic's random ID by its name.
func (s *Side) Know(name string) {
	req := kmsg.NewPtrMetadataRequest()
	t := kmsg.NewMetadataRequestTopic()
	t.Topic = &name
	req.Topics = append(req.Topics, t)
	for range 100 { // Apache Kafka responds to a creation before it knows the topic
		resp := Call[*kmsg.MetadataResponse](s, 12, req)
		s.Said = s.Said[:len(s.Said)-1]
		if resp != nil && len(resp.Topics) == 1 && resp.Topics[0].TopicID != [16]byte{} {
			s.Topics[name] = resp.Topics[0].TopicID
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// Without removes fields of the last response from the comparison.
func (s *Side) Without(fields ...string) {
	if last := s.Last(); last != nil {
		last.Body = drop(last.Body, fields)
	}
}

// epochs matches the fields with a consumer group's epochs.
var epochs = regexp.MustCompile(`"(MemberEpoch|AssignmentEpoch|Epoch|Generation)":(\d+)`)

func (s *Side) hide(text string) string {
	if s.EpochBase != 0 {
		text = epochs.ReplaceAllStringFunc(text, func(field string) string {
			m := epochs.FindStringSubmatch(field)
			if n, _ := strconv.Atoi(m[2]); n > 0 {
				return fmt.Sprintf("%q:%d", m[1], n-int(s.EpochBase))
			}
			return field
		})
	}
	for i, id := range s.IDs {
		text = strings.ReplaceAll(text, id, "<"+strconv.Itoa(i)+">")
	}
	for name, id := range s.Topics {
		if id == ([16]byte{}) {
			continue
		}
		raw, _ := json.Marshal(id)
		text = strings.ReplaceAll(text, string(raw), strconv.Quote("topic "+name))
	}
	return text
}

func (s *Side) note(what string, resp kmsg.Response) {
	raw, err := json.Marshal(resp)
	if err != nil {
		s.T.Fatal(err)
	}
	var body any
	if err := json.Unmarshal([]byte(s.hide(string(raw))), &body); err != nil {
		s.T.Fatal(err)
	}
	s.Said = append(s.Said, Answer{what, s.canonical(body)})
}
