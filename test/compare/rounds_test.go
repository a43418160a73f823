//go:build integration && linux

package compare

import (
	"flag"
	"fmt"
	"math"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/lists"
	"chronik/test/lib/node"
)

var earlier = flag.String("earlier", "", "another binary of chronik, to measure in the same alternating rounds")

const fsyncName = kafkaName + " with fsync"

// rivals says in which ways Apache Kafka runs in a row.
type rivals int

const (
	asItComes rivals = iota
	alsoWithFsync
)

// lineup is a cluster of Apache Kafka and one of each build of chronik, which serve all rows.
// Topics have a replica on each node.
type lineup struct {
	kafka    *product
	builds   []*product
	binaries []string // of builds
}

func startLineup(t *testing.T, nodes int) *lineup {
	l := &lineup{kafka: startKafka(t, nodes, noJoinDelay), binaries: []string{node.Binary(t)}}
	if *earlier != "" {
		l.binaries = append(l.binaries, *earlier)
	}
	for _, binary := range l.binaries {
		t.Setenv("CHRONIK_BIN", binary)
		l.builds = append(l.builds, startChronik(t, nodes, noJoinDelay))
	}
	return l
}

// entrant is a side with the function that runs its rounds.
type entrant struct {
	*side
	run round
}

// entrants returns the sides for a row, still without their rounds.
func (l *lineup) entrants(t *testing.T) (kafka *entrant, builds []*entrant) {
	enter := func(p *product) *entrant {
		s := newSide(t, p)
		s.replicas = int16(len(p.brokers))
		return &entrant{side: s}
	}
	return enter(l.kafka), lists.Map(l.builds, enter)
}

// alternate lets the systems take turns, so that a change in the machine's speed affects them
// alike. It returns a comparison for each build.
func alternate(m measure, kafka *entrant, with rivals, builds []*entrant) []comparison {
	var plain, fsynced []result
	ours := make([][]result, len(builds))
	play := func(name string, run round, results *[]result) {
		syscall.Sync() // or Kafka's records would be written during the next system's fsyncs
		r := run()
		*results = append(*results, r)
		kafka.t.Logf("round %d of %s: %s %s", len(*results), name, figure(m.of(r)), m.unit)
	}
	for n := range *rounds {
		play(kafkaName, kafka.run, &plain)
		if with == alsoWithFsync {
			play(fsyncName, kafka.runWithFsync, &fsynced)
		}
		for turn := range builds {
			b := (n + turn) % len(builds) // none always follows Kafka
			play(fmt.Sprint("build ", b+1, " of ", chronikName), builds[b].run, &ours[b])
		}
	}
	var all []comparison
	for _, results := range ours {
		c := comparison{results, plain}
		if with == alsoWithFsync {
			c = append(c, fsynced)
		}
		all = append(all, c)
	}
	return all
}

// runWithFsync runs a round in which Apache Kafka fsyncs each batch before it acknowledges it.
func (e *entrant) runWithFsync() result {
	e.setFsync(true)
	defer e.setFsync(false)
	return e.run()
}

// setFsync changes the broker's default of flush.messages. Unlike the setting of a topic, that also
// covers the internal topics with offsets and transactions, which chronik fsyncs too.
func (s *side) setFsync(on bool) {
	const key = "log.flush.interval.messages"
	messages := fmt.Sprint(int64(math.MaxInt64)) // the default
	if on {
		messages = "1"
	}
	responses, err := s.admin.AlterBrokerConfigs(s.ctx, []kadm.AlterConfig{{Name: key, Value: &messages}})
	s.must(err)
	s.must(responses[0].Err)
	s.eventually("apply "+key, func() error {
		brokers, err := s.admin.DescribeBrokerConfigs(s.ctx, 1)
		if err != nil {
			return err
		}
		for _, config := range brokers[0].Configs {
			if config.Key == key && config.MaybeValue() == messages {
				return nil
			}
		}
		return fmt.Errorf("it is not %s", messages)
	})
	s.fsync = on
}

// clearAll removes what a row has created, and waits until that no longer disturbs the machine.
func clearAll(kafka *entrant, builds []*entrant) {
	freed := kafka.clear()
	for _, b := range builds {
		freed += b.clear()
	}
	settle(freed)
}
