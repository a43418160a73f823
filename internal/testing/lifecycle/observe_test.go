package lifecycle

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"time"

	"github.com/parquet-go/parquet-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/rangeread"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/share"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/bucket"
	undoing "chronik/internal/remote/undo"
	"chronik/internal/testing/nodetest"
)

// observation reads the state of some topics in a cluster.
type observation struct {
	*cluster
	w      *world
	ctx    context.Context
	img    *metadata.Image
	topics []*topic
	got    map[string]state // by topic; a kind that cannot be observed is absent
}

// differences says how a cluster differs from the ledger's topics.
func (w *world) differences(c *cluster, topics []*topic) (all []string) {
	if why := c.unsettled(); why != nil {
		return why
	}
	ctx, cancel := context.WithTimeout(w.t.Context(), patience/4)
	defer cancel()
	o := &observation{cluster: c, w: w, ctx: ctx, img: c.image(), topics: topics, got: map[string]state{}}
	for _, tp := range topics {
		if exists := o.img.Topic(tp.name) != nil; exists != tp.exists {
			return []string{fmt.Sprintf("%s: exists is %v", tp.name, exists)}
		}
		o.got[tp.name] = newState()
	}
	o.metadata()
	for _, read := range []func() error{o.logs, o.offsets, o.positions, o.tables, o.letters, o.subjects, o.indexes} {
		if err := read(); err != nil {
			return []string{err.Error()}
		}
	}
	for _, tp := range topics {
		got := o.got[tp.name]
		delete(got, members) // shows when partitions are added
		delete(got, holds)   // shows in the records
		if c == w.standby {
			delete(got, producers) // shows after the promotion
		}
		if tp.deleted != "" {
			hideDeleted(got)
		}
		all = append(all, tp.differences(got)...)
	}
	return all
}

// hideDeleted leaves out what only an undo would show again.
func hideDeleted(got state) {
	for _, k := range kinds {
		if k.fates[recreation] != kept {
			delete(got, k)
		}
	}
}

// note adds an item, if the ledger has its topic.
func (o *observation) note(topic string, k *kind, i item) {
	if s := o.got[topic]; s != nil {
		s[k][i] = true
	}
}

func (o *observation) existing() []*topic {
	return slices.DeleteFunc(slices.Clone(o.topics), func(tp *topic) bool { return !tp.exists })
}

func (o *observation) metadata() {
	for rule := range o.img.ACLs().Rules() {
		o.note(rule.Name, acls, named(rule.Principal))
	}
	for entity, values := range o.img.Quotas().All() {
		o.note(entity.ClientID.Name, quotas, named(fmt.Sprint(int(values["consumer_byte_rate"]))))
	}
	for topic, linked := range o.img.LinkedTopics(linkName) {
		o.note(topic.Name, links, linkState(linked.State))
	}
	for _, deleted := range undoing.Restorable(o.img) {
		o.note(deleted.Name, backups, named(deleted.Topic.String()))
	}
}

var numberField = regexp.MustCompile(`^\{"number":(\d+),`)

// numberIn returns the number of a record's value, or else the value.
func numberIn(value []byte) string {
	if match := numberField.FindSubmatch(value[:min(len(value), 30)]); match != nil {
		return string(match[1])
	}
	return fmt.Sprintf("%.30q", value)
}

func (o *observation) logs() error {
	for _, tp := range o.existing() {
		stored := o.img.Topic(tp.name)
		if stored.Partitions.Len() != len(tp.ends) {
			return fmt.Errorf("%s has %d partitions, want %d", tp.name, stored.Partitions.Len(), len(tp.ends))
		}
		for p := range stored.Partitions.All() {
			leader := admin.Over(o.client).On(p.Leader)
			if err := errors.Join(o.log(tp, p.Index, leader), o.producers(tp, p.Index, leader)); err != nil {
				return fmt.Errorf("%s/%d: %w", tp.name, p.Index, err)
			}
		}
	}
	return nil
}

func (o *observation) log(tp *topic, partition int32, leader admin.Client) error {
	list := kmsg.NewPtrListOffsetsRequest()
	list.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: tp.name, Partitions: []kmsg.ListOffsetsRequestTopicPartition{
		{Partition: partition, CurrentLeaderEpoch: -1, Timestamp: admin.Earliest},
	}}}
	listed, err := list.RequestWith(o.ctx, leader)
	if err != nil {
		return err
	}
	first := listed.Topics[0].Partitions[0]
	if err := admin.Err(first.ErrorCode, nil); err != nil {
		return err
	}
	at := rangeread.Position{Topic: tp.name, ID: o.img.Topic(tp.name).ID, Partition: partition, MaxBytes: 4 << 20}
	opts := kgo.ProcessFetchPartitionOpts{IsolationLevel: kgo.ReadCommitted(), Topic: tp.name, Partition: partition}
	for next := first.Offset; ; {
		at.Offset, opts.Offset = kafka.Offset(next), next
		request := rangeread.Request{From: []rangeread.Position{at}, MaxBytes: at.MaxBytes}
		results, err := request.Send(o.ctx, leader.Request)
		if err != nil {
			return err
		}
		codecs := o.client.OptValue(kgo.WithDecompressor).(kgo.Decompressor)
		fetched, after := kgo.ProcessFetchPartition(opts, &results[0].FetchResponseTopicPartition, codecs, nil)
		for _, r := range fetched.Records {
			o.note(tp.name, records, item{partition, r.Offset, numberIn(r.Value)})
		}
		switch end := int64(results[0].End); {
		case fetched.Err != nil:
			return fetched.Err
		case end != tp.ends[partition]:
			return fmt.Errorf("the log ends at %d, want %d", end, tp.ends[partition])
		case after >= end:
			return nil
		case after == next:
			return fmt.Errorf("no record arrives from offset %d on", next)
		}
		next = after
	}
}

// producers notes those of the scenario's producers whose last batch a partition remembers.
func (o *observation) producers(tp *topic, partition int32, leader admin.Client) error {
	req := kmsg.NewPtrDescribeProducersRequest()
	req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: tp.name, Partitions: []int32{partition}}}
	resp, err := req.RequestWith(o.ctx, leader)
	if err != nil {
		return err
	}
	described := resp.Topics[0].Partitions[0]
	for _, p := range described.ActiveProducers {
		if last, ok := o.w.lastWrites[writer{p.ProducerID, partition}]; ok {
			o.note(tp.name, producers, last)
		}
	}
	return admin.Err(described.ErrorCode, described.ErrorMessage)
}

func (o *observation) offsets() error {
	for _, group := range []string{subscribers, assigners} {
		progress, err := admin.Over(o.client).Progress(o.ctx, group)
		if err != nil {
			return fmt.Errorf("offsets of %s: %w", group, err)
		}
		for p, offset := range progress.Offsets {
			o.note(p.Topic, offsets, item{p.Index, offset, group})
		}
	}
	return nil
}

// positions asks the coordinator itself, because Kafka's API shows only the first unfinished job.
func (o *observation) positions() error {
	id, err := o.node().Groups.Coordinator(o.ctx, workers)
	if err != nil || id == kafka.NoLeader || o.Nodes[id-1] == nil {
		return fmt.Errorf("the queue's coordinator is node %d: %v", id, err)
	}
	view, _, err := o.Nodes[id-1].Groups.View(o.ctx, workers)
	if err != nil {
		return fmt.Errorf("positions of the queue: %w", err)
	}
	for _, tp := range o.existing() {
		states := map[int32]share.State{} // an added partition has none until a worker fetches from it
		for _, s := range view.Shares {
			if s.TopicID == o.img.Topic(tp.name).ID {
				states[s.Partition] = s.State
			}
		}
		if len(states) == 0 {
			continue
		}
		for partition := range tp.partitions() {
			o.note(tp.name, positions, reading(partition))
		}
		for r := range tp.state[records] {
			if states[r.partition].Lag(kafka.Offset(r.offset), kafka.Offset(r.offset+1)) > 0 {
				o.note(tp.name, positions, r)
			}
		}
	}
	return nil
}

func (o *observation) tables() error {
	for _, tp := range o.existing() {
		table, err := o.node().Tables.Load(o.ctx, o.img.Topic(tp.name))
		if errors.Is(err, bucket.ErrNotFound) || err == nil && table.Meta.Snapshot() == nil {
			continue
		} else if err != nil {
			return fmt.Errorf("the table of %s: %w", tp.name, err)
		}
		files, err := table.Files(o.ctx, table.Meta.Snapshot())
		if err != nil {
			return fmt.Errorf("the table of %s: %w", tp.name, err)
		}
		for _, file := range files {
			rows, err := o.w.rowsOf(o.ctx, table.Key(file.Path))
			if err != nil {
				return fmt.Errorf("the table of %s: %w", tp.name, err)
			}
			for _, row := range rows {
				if o.got[tp.name][tables][row] {
					return fmt.Errorf("the table of %s has the row %v twice", tp.name, row)
				}
				o.note(tp.name, tables, row)
			}
		}
	}
	return nil
}

// rowsOf returns the rows of a table's data file, which must still be in the bucket.
func (w *world) rowsOf(ctx context.Context, key string) ([]item, error) {
	content, err := bucket.ReadAll(ctx, w.bucket, key, 64<<20)
	if rows, known := w.rows[key]; err != nil || known {
		return rows, err
	}
	type row struct {
		Number int64 `parquet:"number,optional"`
		Kafka  struct {
			Partition int32 `parquet:"partition"`
			Offset    int64 `parquet:"offset"`
		} `parquet:"kafka"`
	}
	rows, err := parquet.Read[row](bytes.NewReader(content), int64(len(content)))
	for _, r := range rows {
		w.rows[key] = append(w.rows[key], item{r.Kafka.Partition, r.Kafka.Offset, fmt.Sprint(r.Number)})
	}
	return w.rows[key], err
}

// get decodes the response to a GET.
func (o *observation) get(url string, view any) error {
	req, err := http.NewRequestWithContext(o.ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := nodetest.HTTP(o.T).Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: status %d: %s %v", url, resp.StatusCode, body, err)
	}
	return json.Unmarshal(body, view)
}

func (o *observation) url(path string) string {
	_, address := o.node().Serves()
	return "http://" + address + path
}

func (o *observation) letters() error {
	var view api.DeadLetters
	err := o.get(o.url("/v1/dead-letters/"+workers+"?all=true"), &view)
	for _, l := range view.Letters {
		letter := item{l.Partition, int64(l.Offset), numberIn([]byte(kafka.OrEmpty(l.Record.Value)))}
		if o.note(l.Topic, letters, letter); !l.Pending {
			o.note(l.Topic, retries, letter)
		}
	}
	return err
}

func (o *observation) subjects() error {
	var versions []struct {
		Subject string
		ID      int
	}
	err := o.get(o.node().SchemasURL()+"/schemas", &versions)
	for _, tp := range o.topics {
		for _, v := range versions {
			if v.Subject == tp.subject() {
				o.note(tp.name, subjects, named(fmt.Sprint(v.ID)))
			}
		}
	}
	return err
}

func (tp *topic) subject() string { return tp.name + "-value" }

func (o *observation) indexes() error {
	for _, tp := range o.existing() {
		var view api.SearchView
		if err := o.get(o.url("/v1/search?limit=1000&query="+wanted+"&topic="+tp.name), &view); err != nil {
			return err
		}
		if len(view.Missing) > 0 || len(view.WithoutIndex) > 0 {
			return fmt.Errorf("search in %s: missing %v, without index %v", tp.name, view.Missing, view.WithoutIndex)
		}
		for _, r := range view.Records {
			o.note(tp.name, indexes, item{r.Partition, int64(r.Offset), numberIn([]byte(kafka.OrEmpty(r.Value)))})
		}
	}
	return nil
}

// await waits until nothing is left to complain of. The pauses grow, because looking is costly.
func (w *world) await(what string, complaints func() []string) {
	w.t.Helper()
	deadline := time.Now().Add(patience)
	for pause := 300 * time.Millisecond; ; pause += pause / 2 {
		left := complaints()
		if len(left) == 0 {
			return
		}
		if time.Now().After(deadline) {
			for _, complaint := range left {
				w.t.Errorf("%s: %s", what, complaint)
			}
			w.t.FailNow()
		}
		time.Sleep(pause)
	}
}
