package listener

import (
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/node/kafka/kafkaapi"
)

func TestUnsupportedApiVersions(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, empty, nil)
		c := dial(t, s)
		for _, version := range []int16{6, 99, 32767} {
			frame := formatter.AppendRequest(nil, kmsg.NewPtrApiVersionsRequest(), 7)
			binary.BigEndian.PutUint16(frame[6:], uint16(version))
			if _, err := c.Write(frame); err != nil {
				t.Fatal(err)
			}
			id, body := c.receive()
			m := kmsg.NewPtrApiVersionsResponse() // version 0
			if err := m.ReadFrom(body); err != nil || id != 7 {
				t.Fatal(id, err)
			}
			if m.ErrorCode != 35 || len(m.ApiKeys) != 1 || m.ApiKeys[0].ApiKey != 18 || m.ApiKeys[0].MaxVersion != 5 {
				t.Errorf("version %d: %+v", version, m)
			}
			if len(m.AppendTo(nil)) != len(body) {
				t.Errorf("version %d: the body is not of version 0: %x", version, body)
			}
		}
		c.ask(8, kmsg.NewPtrApiVersionsRequest())
	})
}

// table advertises the versions of kafkaapi.Table.
type table struct{ fake }

func (table) Lookup(key int16) (minVersion, maxVersion int16, ok bool) {
	for _, k := range kafkaapi.Table() {
		if k.Key == key {
			return k.MinVersion, k.MaxVersion, true
		}
	}
	return 0, 0, false
}

// A request with an unsupported key or version gets UNSUPPORTED_VERSION in a response of its own
// version, or the connection is closed.
func TestUnsupportedVersions(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, nil, func(o *Options) { o.Handlers = table{empty} })
		withResponse := map[int16]bool{}
		for key := range int16(kmsg.MaxKey + 2) {
			supported := func(version int16) bool {
				low, high, ok := table{}.Lookup(key)
				return ok && version >= max(low, map[int16]int16{produceKey: minProduceVersion}[key]) && version <= high
			}
			highest := int16(3)
			if r := kmsg.RequestForKey(key); r != nil {
				highest = r.MaxVersion() + 2
			}
			for version := int16(-1); version <= highest; version++ {
				if supported(version) || key == apiVersionsKey {
					continue
				}
				request := kmsg.RequestForKey(key)
				if request == nil {
					request = heartbeat("g")
				}
				request.SetVersion(min(max(version, 0), request.MaxVersion()))
				populate(reflect.ValueOf(request).Elem())
				frame := formatter.AppendRequest(nil, request, 9)
				binary.BigEndian.PutUint16(frame[4:], uint16(key))
				binary.BigEndian.PutUint16(frame[6:], uint16(version))
				c := dial(t, s)
				if _, err := c.Write(frame); err != nil {
					t.Fatal(err)
				}
				id, body, err := c.tryReceive()
				if err == io.EOF {
					continue
				}
				name := fmt.Sprintf("%s version %d", kmsg.NameForKey(key), version)
				if err != nil || id != 9 || version < 0 || version > request.MaxVersion() {
					t.Fatalf("%s: response to %d: %x, %v", name, id, body, err)
				}
				m := decode(t, request, body)
				if !hasError(reflect.ValueOf(m).Elem()) {
					t.Errorf("%s: the response has no error: %+v", name, m)
				}
				if len(m.AppendTo(nil)) > len(body) {
					t.Errorf("%s: the response has another version: %x", name, body)
				}
				withResponse[key] = true
				_ = c.Close()
			}
		}
		for _, key := range []int16{0, 1, 2, 8, 9, 19, 23, 32} { // with an error field in an unsupported version
			if !withResponse[key] {
				t.Errorf("%s: the connection is closed for all unsupported versions", kmsg.NameForKey(key))
			}
		}
	})
}

// populate adds one element to every slice.
func populate(v reflect.Value) {
	for i := range v.NumField() {
		f := v.Field(i)
		switch {
		case f.Kind() == reflect.Slice:
			f.Set(reflect.MakeSlice(f.Type(), 1, 1))
			if f.Index(0).Kind() == reflect.Struct {
				populate(f.Index(0))
			}
		case f.Kind() == reflect.Int16 && v.Type().Field(i).Name == "Acks":
			f.SetInt(1)
		}
	}
}

// hasError reports whether a response contains UNSUPPORTED_VERSION.
func hasError(v reflect.Value) bool {
	found := false
	for i := range v.NumField() {
		f := v.Field(i)
		switch {
		case v.Type().Field(i).Name == "ErrorCode" && f.Int() == 35:
			found = true
		case f.Kind() == reflect.Slice && f.Type().Elem().Kind() == reflect.Struct:
			for j := range f.Len() {
				found = hasError(f.Index(j)) || found
			}
		}
	}
	return found
}

func TestUnknownKeysCloseConnection(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, empty, nil)
		for _, key := range []int16{127, 128, 999, -1, 32767} {
			c := dial(t, s)
			c.send(1, heartbeat("g"))
			frame := formatter.AppendRequest(nil, heartbeat("g"), 2)
			binary.BigEndian.PutUint16(frame[4:], uint16(key))
			if _, err := c.Write(frame); err != nil {
				t.Fatal(err)
			}
			if id, _ := c.receive(); id != 1 {
				t.Errorf("key %d: response to %d, want that to the previous request", key, id)
			}
			c.closed()
		}
	})
}

func TestUnsupportedProduceVersions(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, empty, nil)
		c := dial(t, s)
		for version := int16(0); version < 3; version++ {
			r := produce(version, "topic", []byte("records"))
			r.Topics[0].Partitions[0].Partition = 4
			m := c.ask(int32(version), r).(*kmsg.ProduceResponse)
			if len(m.Topics) != 1 || m.Topics[0].Topic != "topic" || len(m.Topics[0].Partitions) != 1 {
				t.Fatalf("version %d: %+v", version, m)
			}
			if p := m.Topics[0].Partitions[0]; p.Partition != 4 || p.ErrorCode != 35 {
				t.Errorf("version %d: %+v", version, p)
			}
		}
		c.ask(9, produce(3, "topic", nil))
		r := produce(2, "topic", nil)
		r.Acks = 0
		c.send(10, r)
		c.closed()
	})
}

// Old consumers cannot read a null record set, so that the response has an empty one.
func TestUnsupportedFetchVersions(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, empty, nil)
		c := dial(t, s)
		for version := range int16(4) {
			old := kmsg.NewPtrFetchRequest()
			old.SetVersion(version)
			topic := kmsg.NewFetchRequestTopic()
			topic.Topic = "t"
			topic.Partitions = append(topic.Partitions, kmsg.NewFetchRequestTopicPartition())
			old.Topics = append(old.Topics, topic)
			m := c.ask(int32(version), old).(*kmsg.FetchResponse)
			if len(m.Topics) != 1 || len(m.Topics[0].Partitions) != 1 {
				t.Fatalf("version %d: %+v", version, m)
			}
			if p := m.Topics[0].Partitions[0]; p.ErrorCode != 35 || p.RecordBatches == nil || len(p.RecordBatches) != 0 {
				t.Errorf("version %d: %+v", version, p)
			}
		}
		c.ask(9, heartbeat("g"))
	})
}

// Refused requests are logged with client and version. Repeated ones are only counted, and client
// IDs are quoted and shortened.
func TestRefusedRequestsAreLogged(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		log, clock := &lines{}, newManualClock()
		s := nw.start(t, empty, func(o *Options) {
			o.Clock, o.Logger = clock, slog.New(slog.NewTextHandler(log, nil))
		})
		c := dial(t, s)
		newer := formatter.AppendRequest(nil, kmsg.NewPtrApiVersionsRequest(), 1) // not logged
		binary.BigEndian.PutUint16(newer[6:], 9)
		if _, err := c.Write(newer); err != nil {
			t.Fatal(err)
		}
		c.receive()
		refuse := func() {
			t.Helper()
			c.ask(1, produce(2, "topic", nil))
		}
		for range 5 {
			refuse()
		}
		logged := log.all()
		if len(logged) != 1 {
			t.Fatalf("%d log lines, want 1: %s", len(logged), logged)
		}
		for _, part := range []string{"level=WARN", "client=test", "remote=127.0.0.1", "api=Produce", "version=2 ", "only 3 to 13"} {
			if !strings.Contains(logged[0]+" ", part) {
				t.Errorf("%s lacks %q", logged[0], part)
			}
		}
		clock.Advance(time.Minute)
		refuse()
		if logged = log.all(); len(logged) != 2 || !strings.Contains(logged[1], "suppressed=4") {
			t.Errorf("after a minute: %s", logged)
		}
		frame := kmsg.NewRequestFormatter(kmsg.FormatterClientID("x\nlevel=ERROR "+strings.Repeat("y", 5000))).AppendRequest(nil, heartbeat("g"), 2)
		binary.BigEndian.PutUint16(frame[4:], 999)
		if _, err := c.Write(frame); err != nil {
			t.Fatal(err)
		}
		c.closed()
		if logged = log.all(); len(logged) != 3 || !strings.Contains(logged[2], `client="x\nlevel=ERROR`) || len(logged[2]) > 500 ||
			!strings.Contains(logged[2], "API key 999 is not supported") {
			t.Errorf("log of a long client ID: %s", logged)
		}
	})
}

func (l *lines) all() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Split(strings.TrimSuffix(l.text.String(), "\n"), "\n")
}
