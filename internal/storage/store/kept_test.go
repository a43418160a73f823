package store

import (
	"path"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

func TestKeptRecordsSurviveAndExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := openStore(t, mem, nil)
		p := create(t, s, 3)
		for _, value := range []string{"shared", "lost", "lost too"} {
			produce(t, p, 0, 10, value)
		}
		for range 2 { // as after a failed truncation
			_, err := p.Keep(1)
			must(t, err)
			time.Sleep(time.Minute)
		}
		must(t, p.Truncate(background, 1))
		mem = mem.PowerLoss(nil)
		_ = s.Close()
		s = openStore(t, mem, nil)
		defer s.Close()
		must(t, s.Partition(id(3)).DropAside())
		kept, err := s.Kept()
		if err != nil || len(kept) != 1 || kept[0].Partition != id(3) || kept[0].First != 1 || kept[0].End != 3 {
			t.Fatalf("kept %+v, %v", kept, err)
		}
		content, err := vfs.ReadFile(mem, kept[0].Path)
		must(t, err)
		first, rest, err := record.Next(content)
		if err != nil || first.BaseOffset() != 1 || record.Batch(rest).Size() != len(rest) {
			t.Fatalf("the file has %d bytes: %v", len(content), err)
		}
		for _, step := range []struct {
			age  time.Duration
			left int
		}{{KeptFor - time.Minute, 1}, {KeptFor, 0}} {
			must(t, s.expireKept(kept[0].Since.Add(step.age)))
			if left, err := s.Kept(); err != nil || len(left) != step.left {
				t.Errorf("after %v, %d files are left: %v", step.age, len(left), err)
			}
		}
	})
}

func TestFailedKeepPausesAndLeavesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		faults := vfstest.NewFault(mem, clock.System{})
		s := openStore(t, faults, nil)
		defer s.Close()
		p := create(t, s, 3)
		produce(t, p, 0, 10, "lost")
		attempts := 0
		count := func(vfstest.Operation, string) { attempts++ }
		cure := faults.Add(vfstest.Rule{Path: ".log" + unfinished, Op: vfstest.OpWrite, Err: syscall.EIO, Hook: count})
		for range 60 {
			if _, err := p.Keep(0); err == nil {
				t.Fatal("no error")
			}
			time.Sleep(time.Second)
		}
		names, _ := mem.ReadDir(s.keptPath())
		if failures := s.KeepFailures(); attempts != 4 || len(names) > 0 || len(failures) != 1 || failures[0].End != 1 {
			t.Fatalf("%d attempts have left %q, and are reported as %+v", attempts, names, failures)
		}
		cure()
		time.Sleep(time.Minute)
		_, err := p.Keep(0)
		if failures := s.KeepFailures(); err != nil || len(failures) > 0 {
			t.Fatalf("%v, %+v", err, failures)
		}
	})
}

// A node that crashes during the copy, or before the truncation, must not pile up copies.
func TestCrashesLeaveOneKeptFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := openStore(t, mem, nil)
		p := create(t, s, 3)
		produce(t, p, 0, 10, "lost")
		waitDurable(t, p)
		for range 3 {
			k, err := s.Partition(id(3)).Keep(0)
			must(t, err)
			k.Since = time.Now().Add(time.Second)
			must(t, vfs.ReplaceFile(mem, path.Join(s.keptPath(), k.name()+unfinished), []byte("half")))
			mem = mem.Kill()
			_ = s.Close()
			time.Sleep(time.Minute)
			s = openStore(t, mem, nil)
		}
		defer s.Close()
		if names, err := mem.ReadDir(s.keptPath()); err != nil || len(names) != 1 {
			t.Fatalf("%q, %v", names, err)
		}
	})
}

func TestResentRecordsAreNotKept(t *testing.T) {
	for name, c := range map[string]struct {
		truncate  bool
		resent    []string
		committed kafka.Offset
		files     int
	}{
		"all are sent again":       {true, []string{"other", "second", "first"}, 4, 0},
		"one is missing":           {true, []string{"first", "first"}, 3, 1},
		"one is not committed":     {true, []string{"first", "second"}, 2, 1},
		"the log is not truncated": {false, nil, 3, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := openStore(t, vfstest.NewMem(0), nil)
			defer s.Close()
			p := create(t, s, 3)
			for _, value := range []string{"shared", "first", "second"} {
				produce(t, p, 0, 10, value)
			}
			_, err := p.Keep(1)
			must(t, err)
			if c.truncate {
				must(t, p.Truncate(background, 1))
			}
			time.Sleep(time.Minute)
			for _, value := range c.resent {
				produce(t, p, 0, 10, value)
			}
			p.SetHighWatermark(c.committed)
			time.Sleep(2 * resentInterval)
			if kept, err := s.Kept(); err != nil || len(kept) != c.files {
				t.Errorf("%s: kept %+v, %v", name, kept, err)
			}
		})
	}
}

func TestKeepThatCannotFitWritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		faults := vfstest.NewFault(mem, clock.System{})
		s := openStore(t, faults, nil)
		defer s.Close()
		p := create(t, s, 3)
		for range 4 * 32 {
			produce(t, p, 0, keptStepBytes/32, "lost")
			waitDurable(t, p)
		}
		mem.SetCapacity(mem.Used() + s.space.Least() + 3*keptStepBytes)
		faults.Add(vfstest.Rule{Path: ".log" + unfinished, Op: vfstest.OpWrite, Hook: func(vfstest.Operation, string) { t.Error("a part is written") }})
		if _, err := p.Keep(0); err == nil {
			t.Fatal("no error")
		}
	})
}

func TestReplacedOffsetsAreNotKept(t *testing.T) {
	for topic, files := range map[string]int{kafka.OffsetsTopic: 0, "orders": 1} {
		synctest.Test(t, func(t *testing.T) {
			s := openStore(t, vfstest.NewMem(0), func(o *testOptions) { o.Name = func([16]byte) string { return topic } })
			defer s.Close()
			p, epoch := create(t, s, 3), kafka.LeaderEpoch(0)
			commit := func(key, value string) {
				b := record.NewBuilder()
				b.Add(1000, []byte(key), []byte(value))
				_, err := p.Append(b.Build(), epoch, record.FromClient)
				must(t, err)
			}
			wantFiles := func(want int) {
				p.SetHighWatermark(p.LogEnd())
				time.Sleep(2 * resentInterval)
				if kept, err := s.Kept(); err != nil || len(kept) != want {
					t.Errorf("%s: kept %+v, %v", topic, kept, err)
				}
			}
			commit("a", "1")
			commit("a", "2")
			commit("b", "1")
			_, err := p.Keep(0)
			must(t, err)
			must(t, p.Truncate(background, 0))
			epoch++
			must(t, p.StartEpoch(background, epoch))
			commit("a", "3")
			wantFiles(1)
			commit("b", "2")
			wantFiles(files)
		})
	}
}

// The file begins below the divergence. Its last commit is not replaced by one that both logs have,
// nor by one of an earlier leader.
func TestOlderOffsetsReplaceNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, vfstest.NewMem(0), func(o *testOptions) { o.Name = func([16]byte) string { return kafka.OffsetsTopic } })
		defer s.Close()
		p := create(t, s, 3)
		commit := func(epoch kafka.LeaderEpoch, wantFiles int) {
			b := record.NewBuilder()
			b.Add(1000, []byte("key"), []byte("offset"))
			_, err := p.Append(b.Build(), epoch, record.FromClient)
			must(t, err)
			p.SetHighWatermark(p.LogEnd())
			time.Sleep(2 * resentInterval)
			if kept, err := s.Kept(); err != nil || len(kept) != wantFiles {
				t.Errorf("after offset %d: kept %+v, %v", p.LogEnd()-1, kept, err)
			}
		}
		commit(0, 0)
		commit(0, 0)
		_, err := p.Keep(0)
		must(t, err)
		must(t, p.Truncate(background, 1))
		time.Sleep(2 * resentInterval)
		_, err = p.Append(batch(10, "of another key"), 0, record.FromClient)
		must(t, err)
		commit(0, 1)
		must(t, p.StartEpoch(background, 1))
		commit(1, 0)
	})
}

func TestResentRecordsAreFoundInOtherBatches(t *testing.T) {
	type sent struct {
		timestamp     int64
		value, header string
	}
	first, second := sent{1000, "first", "h"}, sent{1001, "second", "h"}
	state := strings.Repeat("s", transactionStateBytes-1)
	for name, c := range map[string]struct {
		topic        string
		kept, resent []sent
		files        int
	}{
		"with newer records":   {"orders", []sent{first, second}, []sent{{999, "new", ""}, first, second}, 0},
		"only one of two":      {"orders", []sent{first, first}, []sent{first, second}, 1},
		"at another time":      {"orders", []sent{first}, []sent{{1001, "first", "h"}}, 1},
		"with another header":  {"orders", []sent{first}, []sent{{1000, "first", "i"}}, 1},
		"the same transaction": {kafka.TransactionStateTopic, []sent{{1000, state + "C at 1000", ""}}, []sent{{2000, state + "C at 2000", ""}}, 0},
		"an abort instead":     {kafka.TransactionStateTopic, []sent{{1000, state + "C at 1000", ""}}, []sent{{2000, state + "A at 2000", ""}}, 1},
	} {
		for _, stamps := range []record.TimestampType{record.CreateTime, record.LogAppendTime} {
			synctest.Test(t, func(t *testing.T) {
				s := openStore(t, vfstest.NewMem(0), func(o *testOptions) { o.Name = func([16]byte) string { return c.topic } })
				defer s.Close()
				p := create(t, s, 3)
				send := func(all []sent, at int64, epoch kafka.LeaderEpoch) {
					builder := record.NewBuilder()
					for _, one := range all {
						builder.Add(one.timestamp, []byte("k"), []byte(one.value), record.Header{Value: []byte(one.header)})
					}
					b := record.Batch(builder.Build())
					b.SetMaxTimestamp(stamps, at)
					_, err := p.Append(b, epoch, record.FromClient)
					must(t, err)
				}
				send(c.kept, 3000, 0)
				_, err := p.Keep(0)
				must(t, err)
				must(t, p.Truncate(background, 0))
				must(t, p.StartEpoch(background, 1))
				send(c.resent, 4000, 1)
				p.SetHighWatermark(p.LogEnd())
				time.Sleep(2 * resentInterval)
				if kept, err := s.Kept(); err != nil || len(kept) != c.files {
					t.Errorf("%s, timestamp type %v: kept %+v, %v", name, stamps, kept, err)
				}
			})
		}
	}
}
