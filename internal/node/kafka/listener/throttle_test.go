package listener

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wire"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/kafka/quota"
)

// quotasOf returns quotas that apply to each user, or to each IP address.
func quotasOf(values map[string]float64, ip bool) func() *metadata.Quotas {
	set := map[string]*float64{}
	for key, value := range values {
		set[key] = &value
	}
	e := metadata.QuotaEntity{User: metadata.QuotaPart{Default: true}}
	if ip {
		e = metadata.QuotaEntity{IP: metadata.QuotaPart{Default: true}}
	}
	img, _ := metadata.Empty().Apply(1, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_QuotaChanged{QuotaChanged: metadata.QuotaMessage(e, set)}}}})
	return img.Quotas
}

// onPipes runs a server with quotas on simulated time.
func onPipes(t *testing.T, f fake, quotas func() *metadata.Quotas, run func(t *testing.T, s *server, dial func() *client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		network := newPipes()
		s := start(t, f, func(o *Options) {
			o.Listen, o.Quotas = func(string, string) (net.Listener, error) { return network, nil }, quotas
		})
		run(t, s, func() *client {
			c := newClient(t, network.dial())
			_ = c.SetDeadline(time.Time{})
			return c
		})
		s.stop()
	})
}

// A producer that ignores the time to wait is limited to its quota. Its responses do not wait.
func TestThrottledProducer(t *testing.T) {
	const rate, size, requests = 1 << 20, 1 << 20, 40
	onPipes(t, empty, quotasOf(map[string]float64{metadata.ProducerByteRateQuota: rate}, false), func(t *testing.T, s *server, dial func() *client) {
		conns := [2]*client{dial(), dial()} // of one user
		began, throttled := time.Now(), 0
		for i := range int32(requests) {
			c := conns[i%2]
			r := produce(9, "t", make([]byte, size))
			c.send(i, r)
			sent := time.Now()
			_, body := c.receive()
			if waited := time.Since(sent); waited != 0 {
				t.Fatalf("response after %v", waited)
			}
			if decode(t, r, body).(*kmsg.ProduceResponse).ThrottleMillis > 0 {
				throttled++
			}
		}
		// Ten seconds' quota is free, and the last request of each connection is not paid for yet.
		if took := time.Since(began); took < (requests-14)*time.Second || took > (requests-9)*time.Second {
			t.Errorf("%d requests of a second's quota each took %v", requests, took)
		}
		if got := s.Stats().Throttled[quota.Produce]; throttled < requests-11 || got != int64(throttled) {
			t.Errorf("%d responses with a time to wait, %d counted", throttled, got)
		}
	})
}

// A consumer that has used its quota gets an empty response with the time to wait, and then as much
// as fits.
func TestThrottledConsumer(t *testing.T) {
	const rate = 100_000
	consume := func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
		return func(context.Context) kafkaapi.Response {
			size := r.Fetchable(int(r.Body.(*kmsg.FetchRequest).MaxBytes))
			return kafkaapi.Response{Payload: &wire.Payload{Parts: []wire.Part{{Bytes: make([]byte, 4+size)}}}}
		}
	}
	onPipes(t, consume, quotasOf(map[string]float64{metadata.ConsumerByteRateQuota: rate}, false), func(t *testing.T, s *server, dial func() *client) {
		c := dial()
		began, received, waits := time.Now(), 0, 0
		for i := range int32(20) {
			r := minimalFetch()
			r.MaxBytes = 50 << 20
			c.send(i, r)
			_, body := c.receive()
			received += len(body)
			wait := time.Duration(binary.BigEndian.Uint32(body)) * time.Millisecond
			if wait > 0 {
				waits++
			}
			switch size := len(body) - 4; {
			case i == 0 && (size != 10*rate || wait != 0):
				t.Errorf("first response: %d bytes, %v to wait", size, wait)
			case i > 0 && (wait > 0) != (size == 0), i > 0 && size > 0 && size < rate/2, i > 0 && wait > time.Second+time.Millisecond:
				t.Errorf("response %d: %d bytes, %v to wait", i, size, wait)
			}
		}
		if took, want := time.Since(began).Seconds(), float64(received)/rate-10; waits != 10 || took < want-1 || took > want+1 {
			t.Errorf("%d bytes took %.1f s with %d pauses, want %.1f s", received, took, waits, want)
		}
		if got := s.Stats().Throttled[quota.Fetch]; got != int64(waits) {
			t.Errorf("%d pauses are counted, want %d", got, waits)
		}
	})
}

// Clients get an error if they understand it, and pause otherwise.
func TestThrottledMutations(t *testing.T) {
	create := func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
		return func(context.Context) kafkaapi.Response {
			m := r.Body.ResponseKind().(*kmsg.CreateTopicsResponse)
			topic := kmsg.NewCreateTopicsResponseTopic()
			topic.ErrorCode = kafka.CodeOf(r.Mutate(15))
			m.Topics = append(m.Topics, topic)
			return kafkaapi.Response{Message: m}
		}
	}
	for _, c := range []struct {
		version int16
		codes   [3]int16
		waits   [3]int32 // milliseconds
	}{
		{7, [3]int16{0, 89, 0}, [3]int32{0, 5000, 0}},
		{5, [3]int16{0, 0, 0}, [3]int32{5000, 15000, 15000}},
	} {
		onPipes(t, create, quotasOf(map[string]float64{metadata.ControllerMutationRateQuota: 1}, false), func(t *testing.T, _ *server, dial func() *client) {
			conn := dial()
			for i := range c.codes {
				r := kmsg.NewPtrCreateTopicsRequest()
				r.SetVersion(c.version)
				resp := conn.ask(int32(i), r).(*kmsg.CreateTopicsResponse)
				if resp.Topics[0].ErrorCode != c.codes[i] || resp.ThrottleMillis != c.waits[i] {
					t.Errorf("version %d, request %d: code %d, %d ms to wait; want %d, %d ms", c.version, i+1, resp.Topics[0].ErrorCode, resp.ThrottleMillis, c.codes[i], c.waits[i])
				}
			}
		})
	}
}

func TestThrottledInternalTopics(t *testing.T) {
	create := func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
		return func(context.Context) kafkaapi.Response {
			return kafkaapi.Response{Message: &kmsg.StreamsGroupHeartbeatResponse{ErrorCode: kafka.CodeOf(r.Mutate(15))}}
		}
	}
	onPipes(t, create, quotasOf(map[string]float64{metadata.ControllerMutationRateQuota: 1}, false), func(t *testing.T, _ *server, dial func() *client) {
		conn := dial()
		for i, want := range []int16{0, kafka.ErrThrottlingQuotaExceeded.Code} {
			resp := conn.ask(int32(i), kmsg.NewPtrStreamsGroupHeartbeatRequest()).(*kmsg.StreamsGroupHeartbeatResponse)
			if resp.ErrorCode != want || resp.ThrottleMillis != 0 { // a pause could cost the member its session
				t.Errorf("heartbeat %d: code %d, %d ms to wait; want %d at once", i+1, resp.ErrorCode, resp.ThrottleMillis, want)
			}
		}
	})
}

// Topics that a Metadata request creates count, too. The client does not wait: it may only want to
// produce to topics that exist.
func TestThrottledAutoCreation(t *testing.T) {
	create := func(_ context.Context, r *kafkaapi.Request) kafkaapi.Reply {
		return func(context.Context) kafkaapi.Response {
			if r.Mutate(15) == nil {
				_ = r.Mutate(-15) // another client has created the topic
			}
			m := r.Body.ResponseKind().(*kmsg.MetadataResponse)
			topic := kmsg.NewMetadataResponseTopic()
			topic.Topic, topic.ErrorCode = kmsg.StringPtr("t"), kafka.CodeOf(r.Mutate(15))
			m.Topics = append(m.Topics, topic)
			return kafkaapi.Response{Message: m}
		}
	}
	onPipes(t, create, quotasOf(map[string]float64{metadata.ControllerMutationRateQuota: 1}, false), func(t *testing.T, _ *server, dial func() *client) {
		conn, began := dial(), time.Now()
		for i, want := range []int16{0, 89, 89, 0} {
			if i == 3 {
				time.Sleep(5 * time.Second)
			}
			r := kmsg.NewPtrMetadataRequest()
			r.SetVersion(9)
			resp := conn.ask(int32(i), r).(*kmsg.MetadataResponse)
			if waited := time.Since(began); resp.Topics[0].ErrorCode != want || resp.ThrottleMillis != 0 || i < 3 && waited != 0 {
				t.Errorf("request %d: code %d, %d ms to wait, after %v; want code %d", i+1, resp.Topics[0].ErrorCode, resp.ThrottleMillis, waited, want)
			}
		}
	})
}

// The processing time of both sides counts, but not the time in which a reply waits.
func TestRequestTime(t *testing.T) {
	for _, tc := range []struct {
		request              kmsg.Request
		read, worked, waited time.Duration
		want                 int32 // milliseconds
	}{
		{heartbeat("g"), 20 * time.Second, 0, 0, 1000},
		{heartbeat("g"), 0, 0, 20 * time.Second, 0},
		{minimalFetch(), 0, 20 * time.Second, 0, 1000},
		{minimalFetch(), 0, 0, 20 * time.Second, 0},
		{&kmsg.ListOffsetsRequest{Version: 6}, 0, 20 * time.Second, 0, 1000},
	} {
		onPipes(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			time.Sleep(tc.read) // of one thread
			return func(ctx context.Context) kafkaapi.Response {
				time.Sleep(tc.waited)
				if r.Worked != nil {
					*r.Worked += tc.worked
				}
				return empty(ctx, r)(ctx)
			}
		}, quotasOf(map[string]float64{metadata.RequestPercentageQuota: 1}, false), func(t *testing.T, _ *server, dial func() *client) {
			if got := throttleOf(dial().ask(1, tc.request)); got != tc.want {
				t.Errorf("%+v: %d ms to wait", tc, got)
			}
		})
	}
}

func throttleOf(m kmsg.Response) int32 {
	millis, _ := m.(kmsg.ThrottleResponse).Throttle()
	return millis
}

// Sending a response counts as well, with the next one. The time in which the client does not read
// it does not.
func TestTimeOfSending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := stopwatch{clock: clock.System{}, on: true}
		ours, theirs := net.Pipe()
		s := &sender{c: &connection{conn: ours, timed: &timedSocket{Conn: ours, clock: w.clock}, work: w}}
		s.c.conn = slowCipher{s.c.timed}
		go func() {
			time.Sleep(time.Second)
			_, _ = io.Copy(io.Discard, theirs)
		}()
		if err := s.bytes(make([]byte, 10), false); err != nil {
			t.Fatal(err)
		}
		if worked := s.c.work.take(); worked != 20*time.Millisecond {
			t.Errorf("%v of work", worked)
		}
		_ = ours.Close()
	})
}

// slowCipher is a connection that works for 20 ms before it writes.
type slowCipher struct{ net.Conn }

func (c slowCipher) Write(b []byte) (int, error) {
	time.Sleep(20 * time.Millisecond)
	return c.Conn.Write(b)
}

// A producer without responses cannot learn how long to wait, so that its processing time does not
// count.
func TestRequestTimeWithoutResponse(t *testing.T) {
	onPipes(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
		if r.Key != produceKey {
			return empty(ctx, r)
		}
		time.Sleep(20 * time.Second)
		return func(context.Context) kafkaapi.Response { return kafkaapi.Response{} }
	}, quotasOf(map[string]float64{metadata.RequestPercentageQuota: 1}, false), func(t *testing.T, _ *server, dial func() *client) {
		c, r := dial(), produce(9, "t", nil)
		r.Acks = 0
		c.send(1, r)
		if got := throttleOf(c.ask(2, heartbeat("g"))); got != 0 {
			t.Errorf("%d ms to wait", got)
		}
	})
}

// A pause does not delay a shutdown.
func TestShutdownDuringPause(t *testing.T) {
	onPipes(t, empty, quotasOf(map[string]float64{metadata.ProducerByteRateQuota: 1}, false), func(t *testing.T, s *server, dial func() *client) {
		c := dial()
		c.ask(1, produce(9, "t", make([]byte, 1000)))
		began := time.Now()
		if err := s.Shutdown(t.Context()); err != nil || time.Since(began) > time.Second {
			t.Errorf("shutdown after %v: %v", time.Since(began), err)
		}
		c.closed()
	})
}

func TestConnectionRates(t *testing.T) {
	onPipes(t, empty, quotasOf(map[string]float64{metadata.ConnectionCreationRateQuota: 1}, true), func(t *testing.T, s *server, dial func() *client) {
		for i := range 12 {
			c := dial()
			if i >= 10 {
				c.closed()
			}
		}
		if st := s.Stats(); st.ConnectionsAccepted != 10 || st.ConnectionsRefused != 2 {
			t.Errorf("%d connections accepted and %d refused, want 10 and 2", st.ConnectionsAccepted, st.ConnectionsRefused)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		network := newPipes()
		s := start(t, empty, func(o *Options) {
			o.Listen = func(string, string) (net.Listener, error) { return network, nil }
			o.ConnectionLimits = func() ConnectionLimits { return ConnectionLimits{Total: 100, PerIP: 100, Rate: 2} }
		})
		began := time.Now()
		for range 30 {
			_ = network.dial().Close()
		}
		if took := time.Since(began); took < 4*time.Second || took > 6*time.Second {
			t.Errorf("30 connections at a rate of 2 took %v", took)
		}
		s.stop()
	})
}
