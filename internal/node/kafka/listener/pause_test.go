package listener

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/wire"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/node/kafka/kafkaapi"
)

func (l *liveImage) quotas() *metadata.Quotas { return l.Load().Quotas() }

// setQuota sets a quota of each user; nil removes it.
func (l *liveImage) setQuota(key string, rate *float64) {
	m := metadata.QuotaMessage(metadata.QuotaEntity{User: metadata.QuotaPart{Default: true}}, map[string]*float64{key: rate})
	l.apply(&pb.Record{Kind: &pb.Record_QuotaChanged{QuotaChanged: m}})
}

// heavy is how much each of heavyRequests uses.
const heavy = 900

// heavyRequests has a request for each quota that can cause long pauses.
func heavyRequests() map[string]kmsg.Request {
	create := kmsg.NewPtrCreateTopicsRequest()
	create.SetVersion(5) // pauses instead of getting an error
	fetch := minimalFetch()
	fetch.MaxBytes = 1 << 20
	return map[string]kmsg.Request{metadata.ProducerByteRateQuota: produce(9, "t", make([]byte, heavy)),
		metadata.ConsumerByteRateQuota: fetch, metadata.ControllerMutationRateQuota: create}
}

// serveHeavy handles heavyRequests, and counts those that it has served.
func serveHeavy(served *atomic.Int32) fake {
	return func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
		if r.OverQuota != nil && kafka.CodeOf(r.OverQuota) != kafka.ErrRequestTimedOut.Code {
			panic(r.OverQuota) // producers would not retry it
		}
		return func(context.Context) kafkaapi.Response {
			if r.OverQuota != nil || r.Fetchable != nil && r.Fetchable(1<<20) == 0 || r.Mutate != nil && r.Mutate(heavy) != nil {
				return empty(ctx, r)(ctx)
			}
			served.Add(1)
			if r.Key == fetchKey { // a batch is sent whole
				return kafkaapi.Response{Payload: &wire.Payload{Parts: []wire.Part{{Bytes: make([]byte, heavy)}}}}
			}
			return empty(ctx, r)(ctx)
		}
	}
}

// Pauses are bounded however large a request is, and the quota still holds on average.
func TestBoundedPauses(t *testing.T) {
	for key, r := range heavyRequests() {
		var served atomic.Int32
		onPipes(t, serveHeavy(&served), quotasOf(map[string]float64{key: 3}, false), func(t *testing.T, _ *server, dial func() *client) {
			c := dial()
			turnAfter := int32(-1) // how many were served when the client was told that its turn is near
			for began := time.Now(); time.Since(began) < 1000*time.Second; {
				asked := time.Now()
				c.send(1, r)
				_, body := c.receive()
				if waited := time.Since(asked); waited > pauseMax {
					t.Fatalf("%s: response after %v", key, waited)
				}
				if r.Key() != produceKey {
					continue
				}
				resp := decode(t, r, body).(*kmsg.ProduceResponse)
				told := time.Duration(resp.ThrottleMillis) * time.Millisecond
				if told == 0 || told > throttleMax || turnAfter == served.Load() {
					t.Fatalf("told to wait for %v, or refused at its turn", told)
				}
				if told < throttleMax {
					turnAfter = served.Load()
				}
			}
			if n := served.Load(); n != 4 {
				t.Errorf("%s: %d requests of 300 seconds' quota were served in 1000 seconds", key, n)
			}
		})
	}
}

func TestPauseEndsWithItsQuota(t *testing.T) {
	for key, r := range heavyRequests() {
		for name, rates := range map[string][]*float64{"removed": {nil}, "raised": {new(1e6)}, "set again": {nil, new(1.0)}} {
			var served atomic.Int32
			img := newLiveImage()
			img.setQuota(key, new(1.0))
			onPipes(t, serveHeavy(&served), img.quotas, func(t *testing.T, _ *server, dial func() *client) {
				c := dial()
				for range 2 { // a consumer pauses after the second
					c.send(1, r)
					c.receive()
				}
				for _, rate := range rates {
					img.setQuota(key, rate)
					time.Sleep(2 * pauseCheck)
				}
				asked := time.Now()
				c.send(2, r)
				if c.receive(); time.Since(asked) > 0 || served.Load() != 2 {
					t.Errorf("%s %s: response after %v, %d requests served", key, name, time.Since(asked), served.Load())
				}
			})
		}
	}
}

// Requests without a response cannot be refused, so that their pause is as long as the quota needs.
func TestPauseWithoutResponse(t *testing.T) {
	var served atomic.Int32
	count := func(context.Context, *kafkaapi.Request) kafkaapi.Reply { served.Add(1); return nil }
	onPipes(t, count, quotasOf(map[string]float64{metadata.ProducerByteRateQuota: 3}, false), func(t *testing.T, _ *server, dial func() *client) {
		c, r, began := dial(), produce(9, "t", make([]byte, heavy)), time.Now()
		r.Acks = 0
		for i := range int32(3) {
			c.send(i, r)
		}
		time.Sleep(time.Second)
		if took := time.Since(began); served.Load() != 3 || took < 550*time.Second {
			t.Errorf("%d requests served in %v", served.Load(), took)
		}
	})
}
