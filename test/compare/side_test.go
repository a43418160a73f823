//go:build integration && linux

package compare

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sys/unix"

	"chronik/internal/testing/testkit"
	"chronik/test/lib/node"
)

// side is a product during one row. Only its methods that return an error may be called from other
// goroutines than the test's.
type side struct {
	*product
	t        *testing.T
	ctx      context.Context
	admin    *kadm.Client
	clients  []*kgo.Client
	topics   []kadm.CreateTopicResponse
	replicas int16 // of new topics
	fsync    bool  // Apache Kafka is in a round with fsync
}

// newSide returns once all brokers of the product serve.
func newSide(t *testing.T, p *product) *side {
	s := &side{product: p, t: t, replicas: 1, ctx: testkit.Context(t, 3*node.Patience)}
	client, err := s.connect()
	s.must(err)
	t.Cleanup(client.Close)
	t.Cleanup(s.closeClients)
	s.admin = kadm.NewClient(client)
	s.eventually("start", func() error {
		brokers, err := s.admin.ListBrokers(s.ctx)
		if err == nil && len(brokers) != len(p.brokers) {
			err = fmt.Errorf("%d of %d brokers serve", len(brokers), len(p.brokers))
		}
		return err
	})
	return s
}

func (s *side) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("%s: %v", s.name, err)
	}
}

// eventually repeats try until it succeeds. The pause limits how exactly that moment is known.
func (s *side) eventually(what string, try func() error) {
	s.t.Helper()
	for err := try(); err != nil; err = try() {
		if s.ctx.Err() != nil {
			s.t.Fatalf("%s: %s: %v", s.name, what, err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// connect returns a client that the caller closes.
func (s *side) connect(opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(s.brokers[0].addr),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.DisableClientMetrics(),
	}, opts...)...)
}

// client returns a client that lasts until closeClients.
func (s *side) client(opts ...kgo.Opt) *kgo.Client {
	s.t.Helper()
	client, err := s.connect(opts...)
	s.must(err)
	s.clients = append(s.clients, client)
	return client
}

func (s *side) closeClients() {
	for _, client := range s.clients {
		client.Close()
	}
	s.clients = nil
}

var names atomic.Int64

// newName returns an unused name for a topic, a group or a transactional ID.
func newName() string { return fmt.Sprint("n", names.Add(1)) }

// createTopic creates a topic with KEY=VALUE settings, and waits for its leader.
func (s *side) createTopic(partitions int, settings ...string) kadm.CreateTopicResponse {
	s.t.Helper()
	configs := map[string]*string{}
	for _, setting := range settings {
		key, value, _ := strings.Cut(setting, "=")
		configs[key] = &value
	}
	topic, err := s.admin.CreateTopic(s.ctx, int32(partitions), s.replicas, configs, newName())
	s.must(err)
	s.topics = append(s.topics, topic)
	s.awaitRecords(topic.Topic, partitions, 0)
	return topic
}

// awaitRecords waits until all partitions of a topic answer, and have so many records together.
func (s *side) awaitRecords(topic string, partitions, want int) {
	s.t.Helper()
	s.eventually("count the records", func() error {
		ends, err := s.admin.ListEndOffsets(s.ctx, topic)
		if err := errors.Join(err, ends.Error()); err != nil {
			return err
		}
		records := 0
		ends.Each(func(end kadm.ListedOffset) { records += int(end.Offset) })
		if len(ends[topic]) != partitions || records != want {
			return fmt.Errorf("%d records in %d partitions, want %d in %d", records, len(ends[topic]), want, partitions)
		}
		return nil
	})
}

func (s *side) deleteTopic(topic kadm.CreateTopicResponse) {
	s.t.Helper()
	_, err := s.admin.DeleteTopic(s.ctx, topic.Topic)
	s.must(err)
}

// clear closes the row's clients, deletes its topics, and returns how many bytes that has freed.
func (s *side) clear() (freed int64) {
	s.closeClients()
	freed = s.stored()
	for _, topic := range s.topics {
		s.deleteTopic(topic)
	}
	for _, topic := range s.topics {
		s.eventually("delete a topic", func() error {
			if dirs, err := filepath.Glob(s.brokers[0].dirsOf(topic)); err != nil || len(dirs) > 0 {
				return errors.Join(err, fmt.Errorf("%d directories are left", len(dirs)))
			}
			return nil
		})
	}
	s.topics = nil
	s.freeDeletedFiles()
	return freed
}

// stored returns the bytes of the row's topics on the first broker.
func (s *side) stored() (bytes int64) {
	for _, topic := range s.topics {
		bytes += s.sizeOf(s.brokers[0], topic)
	}
	return bytes
}

func (s *side) sizeOf(b broker, topic kadm.CreateTopicResponse) (bytes int64) {
	segments, err := filepath.Glob(filepath.Join(b.dirsOf(topic), "*.log"))
	s.must(err)
	for _, segment := range segments {
		if info, err := os.Stat(segment); err == nil { // retention or compaction may have removed it
			bytes += info.Size()
		}
	}
	return bytes
}

// freeDeletedFiles frees the segments that a broker has deleted but still has open. chronik would
// take minutes for that, while other rounds are measured and fill the disk.
func (s *side) freeDeletedFiles() {
	descriptors, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", s.brokers[0].Pid()))
	s.must(err)
	for _, descriptor := range descriptors {
		if name, _ := os.Readlink(descriptor); strings.HasSuffix(name, ".log (deleted)") {
			s.must(freeIfDeleted(descriptor))
		}
	}
}

// freeIfDeleted frees the blocks and cached pages of a file without a name. The descriptor may have
// been closed or reused since its link was read.
func freeIfDeleted(descriptor string) error {
	file, err := os.OpenFile(descriptor, os.O_WRONLY, 0)
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ENXIO) {
		return nil
	} else if err != nil {
		return err
	}
	defer file.Close()
	var stat unix.Stat_t
	if err := unix.Fstat(int(file.Fd()), &stat); err != nil || stat.Nlink > 0 || stat.Size == 0 {
		return err
	}
	return unix.Fallocate(int(file.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, stat.Size)
}

// settle waits after many bytes were freed. A virtual machine may return that memory to its host
// two seconds later, and its disk stands still meanwhile.
func settle(freed int64) {
	if freed > 100<<20 {
		time.Sleep(2*time.Second + time.Duration(freed>>20)*time.Millisecond/2)
	}
}
