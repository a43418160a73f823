package peer

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/testkit"
)

func TestCallsAndErrors(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		a, b := nw.pair(t, nil)
		b.Handle(Forward, func(_ context.Context, from Identity, body []byte) ([]byte, error) {
			if !from.SameProcess(a.Self()) || from.ClusterID != "c" {
				t.Errorf("call from %+v", from)
			}
			switch string(body) {
			case "kafka":
				return nil, fmt.Errorf("create topic: %w", kafka.ErrTopicAlreadyExists.With("topic x exists"))
			case "bare":
				return nil, kafka.ErrNotController
			case "other":
				return nil, errors.New("disk on fire")
			}
			return append([]byte("re: "), body...), nil
		})
		answer, err := a.Call(testkit.Context(t, time.Minute), 2, Forward, []byte("hello"))
		if err != nil || string(answer) != "re: hello" {
			t.Fatalf("got %q, %v", answer, err)
		}
		large := bytes.Repeat([]byte("x"), 3<<20)
		if answer, err = a.Call(testkit.Context(t, time.Minute), 2, Forward, large); err != nil || !bytes.Equal(answer[4:], large) {
			t.Fatalf("large call: %d bytes, %v", len(answer), err)
		}
		_, err = a.Call(testkit.Context(t, time.Minute), 2, Forward, []byte("kafka"))
		var e *kafka.Error
		if !errors.As(err, &e) || e.Code != kafka.ErrTopicAlreadyExists.Code || e.Msg != "topic x exists" || e.Name == "" {
			t.Errorf("Kafka error received as %#v", err)
		}
		if _, err = a.Call(testkit.Context(t, time.Minute), 2, Forward, []byte("bare")); !errors.Is(err, kafka.ErrNotController) {
			t.Errorf("Kafka error without text received as %v", err)
		}
		var remote *RemoteError
		if _, err = a.Call(testkit.Context(t, time.Minute), 2, Forward, []byte("other")); !errors.As(err, &remote) || !strings.Contains(err.Error(), "disk on fire") {
			t.Errorf("other error received as %v", err)
		}
		if _, err = a.Call(testkit.Context(t, time.Minute), 2, Join, nil); !errors.Is(err, ErrNotSent) {
			t.Errorf("method without a handler: %v", err)
		}
		if _, err = a.Call(testkit.Context(t, time.Minute), 7, Forward, nil); !errors.Is(err, ErrNotSent) {
			t.Errorf("unknown peer: %v", err)
		}
		if _, err = a.Call(testkit.Context(t, time.Minute), 2, Forward, make([]byte, 65<<20)); !errors.Is(err, ErrNotSent) {
			t.Errorf("oversized call: %v", err)
		}
	})
}

func TestNoErrorBecomesSuccess(t *testing.T) {
	for _, status := range []byte{statusKafka, statusError, statusNotRun, 9, 255} {
		for _, body := range [][]byte{nil, {0}, {0, 0}, {0, 0, 'x'}, {255, 127}} {
			if _, err := decodeAnswer(1, Forward, status, body); err == nil {
				t.Errorf("status %d with body %v decoded as success", status, body)
			}
		}
	}
	if status, _ := encodeResult(nil, kafka.ErrUnknownServerError.With("")); status == statusOK {
		t.Error("error encoded as success")
	}
	if status, _ := encodeResult(nil, &kafka.Error{}); status == statusOK || status == statusKafka {
		t.Error("error with code 0 encoded as success")
	}
}

func TestCallEndsWithItsContextAndItsConnection(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		a, b := nw.pair(t, nil)
		entered, ended := make(chan struct{}, 2), make(chan error, 2)
		b.Handle(Forward, func(ctx context.Context, _ Identity, _ []byte) ([]byte, error) {
			entered <- struct{}{}
			<-ctx.Done()
			ended <- ctx.Err()
			return nil, ctx.Err()
		})
		for d := 50 * time.Millisecond; ; d *= 4 { // until the call is sent before its deadline
			short, cancel := context.WithTimeout(context.Background(), d)
			_, err := a.Call(short, 2, Forward, nil)
			cancel()
			if errors.Is(err, ErrNotSent) && d < time.Minute && !nw.simulated {
				continue
			}
			if !errors.Is(err, ErrOutcomeUnknown) || !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("call with an expired deadline: %v", err)
			}
			break
		}
		<-entered
		if err := <-ended; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("handler's context ended with %v, want the caller's deadline", err)
		}
		result := make(chan error, 1)
		go func() {
			_, err := a.Call(context.Background(), 2, Forward, nil)
			result <- err
		}()
		<-entered
		if err := b.stop(); err != nil {
			t.Error(err)
		}
		if err := <-result; !errors.Is(err, ErrOutcomeUnknown) || errors.Is(err, ErrNotSent) {
			t.Errorf("call to a peer that disconnects: %v", err)
		}
		over, cancelled := context.WithCancel(context.Background())
		cancelled()
		if _, err := a.Call(over, 2, Forward, nil); !errors.Is(err, ErrNotSent) {
			t.Errorf("call with an ended context: %v", err)
		}
	})
}

func TestNotificationsKeepTheirOrder(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		a, b := nw.pair(t, nil)
		const count = 20000
		var next uint64
		done := make(chan struct{})
		b.OnNotify(Raft, func(from Identity, body []byte) {
			if got := binary.LittleEndian.Uint64(body); got != next {
				t.Errorf("notification %d, want %d", got, next)
			}
			if next++; next == count {
				close(done)
			}
		})
		for i := range uint64(count) {
			if !a.Notify(2, Raft, binary.LittleEndian.AppendUint64(nil, i)) {
				t.Fatalf("notification %d was dropped", i)
			}
		}
		select {
		case <-done:
		case <-testkit.Context(t, time.Minute).Done():
			t.Fatalf("received only %d of %d notifications", next, count)
		}
		if a.Notify(9, Raft, nil) {
			t.Error("notification to an unknown peer reported as sent")
		}
	})
}

func TestHandlersAreBounded(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		a, b := nw.pair(t, func(o *Options) { o.Limits.Calls = 3 })
		var most, running atomic.Int64
		entered := make(chan struct{})
		b.Handle(Forward, func(ctx context.Context, _ Identity, _ []byte) ([]byte, error) {
			most.Store(max(most.Load(), running.Add(1)))
			defer running.Add(-1)
			entered <- struct{}{}
			<-ctx.Done()
			return nil, nil
		})
		// Handlers keep running after their callers gave up, so the serving side must enforce the
		// limit.
		for range 3 {
			ctx, cancel := context.WithCancel(t.Context())
			go func() { <-entered; cancel() }()
			_, _ = a.Call(ctx, 2, Forward, nil)
		}
		if _, err := a.Call(testkit.Context(t, time.Minute), 2, Forward, nil); !errors.Is(err, ErrNotSent) {
			t.Errorf("call above the limit: %v", err)
		}
		if most.Load() != 3 {
			t.Errorf("%d concurrent handlers, want 3", most.Load())
		}
	})
}
