package membership

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/testing/testkit"
)

// fake is a controller that answers as the test configures it.
type fake struct {
	mu         sync.Mutex
	img        *metadata.Image
	there      time.Duration // until the controller receives a heartbeat
	back       time.Duration // until the response arrives
	lost       bool
	err        error
	fenced     bool
	yield      bool
	mayGo      bool
	lease      time.Duration
	beats      []metadata.Heartbeat
	waiting    int
	most       int
	registered []error // results of registrations, in order; then nil
	epoch      kafka.BrokerEpoch
}

func newFake(brokers ...kafka.BrokerID) *fake {
	f := &fake{lease: 2 * time.Second, epoch: 5}
	f.img, _ = metadata.Empty().Apply(4, nil)
	var records []*pb.Record
	for _, id := range brokers {
		records = append(records, &pb.Record{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: metadata.BrokerMessage(&metadata.Broker{
			ID: id, Incarnation: [16]byte{1}, Directory: [16]byte{byte(id)}})}})
	}
	f.img, _ = f.img.Apply(5, &pb.Entry{Records: records})
	return f
}

func (f *fake) set(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *fake) Image() *metadata.Image {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.img
}

func (f *fake) WaitApplied(context.Context, metadata.Offset) error { return nil }

func (f *fake) RegisterBroker(context.Context, metadata.RegisterBroker) (kafka.BrokerEpoch, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.registered) > 0 {
		err := f.registered[0]
		f.registered = f.registered[1:]
		return -1, err
	}
	return f.epoch, nil
}

func (f *fake) Heartbeat(ctx context.Context, hb metadata.Heartbeat) (metadata.HeartbeatAnswer, error) {
	f.mu.Lock()
	f.waiting++
	f.most = max(f.most, f.waiting)
	there := f.there
	f.mu.Unlock()
	defer f.set(func() { f.waiting-- })
	sleep(ctx, there)
	f.mu.Lock()
	f.beats = append(f.beats, hb)
	a := metadata.HeartbeatAnswer{Fenced: f.fenced, MayShutDown: f.mayGo && hb.ShuttingDown, Lease: f.lease, Term: 1}
	a.Yield = f.yield && hb.Lease == metadata.LeaseHeld
	err, lost, back := f.err, f.lost, f.back
	f.mu.Unlock()
	if lost {
		<-ctx.Done()
		return a, ctx.Err()
	}
	sleep(ctx, back)
	if err != nil {
		return metadata.HeartbeatAnswer{}, err
	}
	return a, ctx.Err()
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

func agent(t *testing.T, f *fake, change func(*Options)) (_ *Agent, stop func()) {
	o := Options{Controller: f, Registration: metadata.RegisterBroker{ID: 1, Incarnation: [16]byte{1}, Directory: [16]byte{1}}}
	if change != nil {
		change(&o)
	}
	a := New(o)
	if err := a.Register(t.Context()); err != nil {
		t.Fatal(err)
	}
	return a, testkit.Run(t, a.Run)
}

func during(t *testing.T, test func(t *testing.T)) { synctest.Test(t, test) }

// awaitLease waits for a valid lease: the time of the next heartbeat depends on which earlier ones
// timed out.
func awaitLease(t *testing.T, a *Agent, otherwise string) {
	t.Helper()
	for began := time.Now(); !a.LeaseValid(); time.Sleep(time.Millisecond) {
		if time.Since(began) > 10*time.Second {
			t.Fatal(otherwise)
		}
	}
}

func TestLeaseIsCountedFromTheSend(t *testing.T) {
	during(t, func(t *testing.T) {
		f := newFake(1, 2)
		f.there, f.back = 300*time.Millisecond, 700*time.Millisecond
		a, stop := agent(t, f, nil)
		defer stop()
		if a.LeaseValid() {
			t.Fatal("lease valid before the first response")
		}
		if err := a.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}
		if !a.LeaseValid() {
			t.Fatal("lease not valid")
		}
		f.set(func() { f.lost = true })
		began := time.Now()
		for a.LeaseValid() {
			time.Sleep(time.Millisecond)
		}
		// The last heartbeat with a response was sent up to 700 ms ago, or a little later. Its
		// lease ends 2 s after that.
		if d := time.Since(began); d > 2*time.Second || d < time.Second {
			t.Fatalf("lease valid for %v after the last response", d)
		}
		last := time.Duration(0)
		f.set(func() { last = time.Duration(len(f.beats)) })
		time.Sleep(5 * time.Second)
		f.mu.Lock()
		if f.most > outstandingMax || int(last) == len(f.beats) {
			t.Errorf("%d concurrent heartbeats, %d in total", f.most, len(f.beats))
		}
		f.lost = false
		f.mu.Unlock()
		awaitLease(t, a, "lease not renewed")
	})
}

// TestLateResponseIsIgnored checks that a response has no effect if its lease has expired, or if
// the broker was fenced meanwhile.
func TestLateResponseIsIgnored(t *testing.T) {
	during(t, func(t *testing.T) {
		f := newFake(1, 2)
		a, stop := agent(t, f, func(o *Options) { o.Interval = 100 * time.Millisecond; o.Lease = 500 * time.Millisecond })
		defer stop()
		f.set(func() { f.back = 450 * time.Millisecond })
		if err := a.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}
		f.set(func() { f.back = 600 * time.Millisecond })
		time.Sleep(1200 * time.Millisecond)
		if a.LeaseValid() {
			t.Fatal("lease valid although every response was late")
		}
		// Responses that are in flight when the broker is fenced have no effect afterwards.
		f.set(func() { f.back = 350 * time.Millisecond }) // no response arrives at the moment in which a lease ends or a heartbeat is sent
		awaitLease(t, a, "lease not valid")
		f.set(func() { f.back, f.fenced = 0, true })
		a.Changed()
		fenced := false
		for range 1000 {
			time.Sleep(time.Millisecond)
			synctest.Wait()
			s := a.Status()
			fenced = fenced || s.Fenced
			if fenced && (s.LeaseValid || !s.Fenced) {
				t.Fatalf("unfenced by an earlier response: %+v", s)
			}
		}
		if !fenced {
			t.Fatal("not fenced")
		}
	})
}

func TestReadyWaitsUntilUnfenced(t *testing.T) {
	during(t, func(t *testing.T) {
		f := newFake(1, 2)
		f.fenced = true
		a, stop := agent(t, f, nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := a.Ready(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatal(err)
		}
		began := time.Now()
		go func() {
			time.Sleep(time.Second)
			f.set(func() { f.fenced = false })
		}()
		if err := a.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}
		if d := time.Since(began); d > time.Second+2*urgent {
			t.Fatalf("unfenced after %v", d)
		}
		f.mu.Lock()
		hb := f.beats[len(f.beats)-1]
		f.mu.Unlock()
		if !hb.Ready || hb.Applied != 5 || hb.Epoch != 5 || hb.Incarnation != [16]byte{1} || hb.Broker != 1 {
			t.Fatalf("%+v", hb)
		}
		stop()
		if a.LeaseValid() {
			t.Fatal("lease valid after Close")
		}
		if err := a.Shutdown(t.Context()); err == nil {
			t.Fatal("Shutdown after Close succeeded")
		}
	})
}

func TestShutdownWaitsForLeave(t *testing.T) {
	during(t, func(t *testing.T) {
		f := newFake(1, 2)
		a, stop := agent(t, f, nil)
		defer stop()
		if err := a.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := a.Shutdown(ctx); err == nil {
			t.Fatal("shutdown finished without permission")
		}
		if !a.LeaseValid() {
			t.Fatal("lease ended during the shutdown")
		}
		f.set(func() { f.mayGo = true })
		if err := a.Shutdown(t.Context()); err != nil {
			t.Fatal(err)
		}
	})
}

func TestTakeoverIsFatal(t *testing.T) {
	during(t, func(t *testing.T) {
		f := newFake(1, 2)
		var fatal []error
		a, stop := agent(t, f, func(o *Options) { o.Fatal = func(err error) { fatal = append(fatal, err) } })
		defer stop()
		if err := a.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}
		f.set(func() { f.err = kafka.ErrStaleBrokerEpoch.With("another process has registered as broker 1") })
		time.Sleep(3 * time.Second)
		synctest.Wait()
		if len(fatal) != 1 || !strings.Contains(fatal[0].Error(), "taken over") || a.LeaseValid() {
			t.Fatal(fatal, a.LeaseValid())
		}
		if err := a.Ready(t.Context()); err == nil {
			t.Fatal("Ready succeeded although another process has the broker ID")
		}
		f.mu.Lock()
		n := len(f.beats)
		f.mu.Unlock()
		time.Sleep(3 * time.Second)
		if f.mu.Lock(); len(f.beats) != n {
			t.Error("heartbeats after the takeover")
		}
		f.mu.Unlock()
	})
}

func TestUnregisteredRegistersAgain(t *testing.T) {
	during(t, func(t *testing.T) {
		f := newFake(1, 2)
		a, stop := agent(t, f, nil)
		defer stop()
		if err := a.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}
		f.set(func() {
			f.err, f.epoch = kafka.ErrBrokerIDNotRegistered.With("gone"), 9
			f.registered = []error{kafka.ErrNotController.With("later")}
		})
		time.Sleep(600 * time.Millisecond)
		f.set(func() { f.err = nil })
		time.Sleep(time.Second)
		if a.BrokerEpoch() != 9 || !a.LeaseValid() {
			t.Fatal(a.BrokerEpoch(), a.LeaseValid())
		}
	})
}

func TestRegister(t *testing.T) {
	during(t, func(t *testing.T) {
		// Temporary errors are retried.
		f := newFake(1, 2)
		f.registered = []error{kafka.ErrNotController.With("x"), kafka.ErrRequestTimedOut.With("x"), errors.New("connection refused"),
			kafka.ErrDuplicateBrokerRegistration.With("alive")}
		a, stop := agent(t, f, nil)
		stop()
		if a.BrokerEpoch() != 5 {
			t.Fatal(a.BrokerEpoch())
		}
		// A broker ID that stays in use and an invalid registration are errors.
		f = newFake(1, 2)
		for range 1000 {
			f.registered = append(f.registered, kafka.ErrDuplicateBrokerRegistration.With("alive"))
		}
		a = New(Options{Controller: f})
		began := time.Now()
		if err := a.Register(t.Context()); !errors.Is(err, kafka.ErrDuplicateBrokerRegistration) || time.Since(began) < 6*time.Second {
			t.Fatal(err, time.Since(began))
		}
		f.registered = []error{kafka.ErrInvalidRequest.With("wrong")}
		if err := a.Register(t.Context()); !errors.Is(err, kafka.ErrInvalidRequest) {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for range 1000 {
			f.registered = append(f.registered, kafka.ErrNotController.With("x"))
		}
		if err := a.Register(ctx); !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, kafka.ErrNotController) {
			t.Fatal(err)
		}
	})
}

func TestLeaseOfASingleBroker(t *testing.T) {
	during(t, func(t *testing.T) {
		f := newFake(1)
		f.fenced, f.lost = true, true
		a, stop := agent(t, f, nil)
		defer stop()
		if err := a.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if !a.LeaseValid() {
			t.Fatal("lease not valid although no other broker can lead")
		}
		if err := a.Shutdown(t.Context()); err != nil {
			t.Fatal(err)
		}
		f.set(func() { f.img = newFake(1, 2).img })
		if a.LeaseValid() {
			t.Fatal("lease valid although another broker has registered")
		}
	})
}

// TestHeartbeatContent checks that heartbeats carry the sync age and the damaged replicas, at once
// after a change.
func TestHeartbeatContent(t *testing.T) {
	during(t, func(t *testing.T) {
		f := newFake(1, 2)
		var many []kafka.TopicPartition
		a, stop := agent(t, f, func(o *Options) {
			o.Disk = func() vfs.Progress { return vfs.Progress{Stall: 3 * time.Second} }
			o.Damaged = func() []kafka.TopicPartition { return many }
		})
		defer stop()
		time.Sleep(10 * time.Millisecond)
		synctest.Wait()
		many = make([]kafka.TopicPartition, metadata.DamagedPartitionsMax+10)
		began := time.Now()
		a.Changed()
		synctest.Wait()
		f.mu.Lock()
		defer f.mu.Unlock()
		hb := f.beats[len(f.beats)-1]
		if time.Since(began) != 0 || len(hb.Damaged) != metadata.DamagedPartitionsMax || hb.SyncAge != 3*time.Second {
			t.Fatal(time.Since(began), len(hb.Damaged), hb.SyncAge)
		}
	})
}
