package backup

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/remote/bucket"
)

const (
	reportsElement = "/nodes/"
	// reportBytesMax limits the size of a report, both compressed and decompressed.
	reportBytesMax = 1 << 30
)

// Report holds the state that only one node knows: its logs and its groups.
type Report struct {
	Version int            `json:"version"`
	Node    kafka.BrokerID `json:"node"`
	Cluster string         `json:"cluster,omitempty"` // of the node
	Written int64          `json:"written"`           // milliseconds since 1970
	Logs    []Log          `json:"logs"`              // of the partitions that the node leads, or did a moment ago
	Groups  []Group        `json:"groups"`            // that the node coordinates, or did a moment ago
	// Cuts is true if the cluster writes cuts. Unpublished is true if the cluster could, but this
	// node does not publish: it then uploads transactions that are in no cut.
	Cuts        bool `json:"cuts,omitempty"`
	Unpublished bool `json:"unpublished,omitempty"`
}

// Log describes the log of a partition at its leader.
type Log struct {
	Topic       string            `json:"topic"`          // its ID, hexadecimal
	Name        string            `json:"name,omitempty"` // of the topic, which a backup may not have yet
	Partition   int32             `json:"partition"`
	LeaderEpoch kafka.LeaderEpoch `json:"leaderEpoch"`
	Start       kafka.Offset      `json:"start"`
	End         kafka.Offset      `json:"end"` // the high watermark
}

// Group has the committed offsets of a group, or the states of a share group.
type Group struct {
	ID      Text     `json:"id"`
	Offsets []Offset `json:"offsets"`
	Shares  []Offset `json:"shares,omitempty"` // a separate field, so that older releases ignore them
}

// Offset is a committed offset.
type Offset struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	Offset    kafka.Offset `json:"offset"`
	Metadata  Text         `json:"metadata,omitempty"`
	Committed int64        `json:"committed"` // milliseconds since 1970
	// State is an encoded share.State, of which only the part below Offset applies; nil for a
	// consumer group's offset.
	State []byte `json:"state,omitempty"`
	// Decision identifies the transaction that committed the offset, or is zero. If a restore's cut
	// lacks that transaction, it uses Before instead, which may be nil.
	Decision record.Decision `json:"decision,omitzero"`
	Before   *Offset         `json:"before,omitempty"`
}

// Text is a string from a client, which may not be valid UTF-8. Invalid text is encoded in JSON as
// an object with the field base64.
type Text string

type encodedText struct {
	Base64 []byte `json:"base64"`
}

// MarshalJSON implements json.Marshaler.
func (t Text) MarshalJSON() ([]byte, error) {
	if utf8.ValidString(string(t)) {
		return json.Marshal(string(t))
	}
	return json.Marshal(encodedText{[]byte(t)})
}

// UnmarshalJSON implements json.Unmarshaler.
func (t *Text) UnmarshalJSON(b []byte) error {
	if !bytes.HasPrefix(b, []byte("{")) {
		return json.Unmarshal(b, (*string)(t))
	}
	var e encodedText
	err := json.Unmarshal(b, &e)
	*t = Text(e.Base64)
	return err
}

func nodePrefix(directory string, node kafka.BrokerID) string {
	return fmt.Sprintf("%s%s%010d/", directory, reportsElement, node)
}

// writeReport writes a report, deletes the node's earlier reports, and returns the new key. last is
// the key of the node's only earlier report, which saves a listing; empty if it is unknown.
func writeReport(ctx context.Context, b bucket.Bucket, directory string, r *Report, last string) (key string, err error) {
	r.Version = version
	content, err := compress(r)
	if err != nil {
		return "", err
	}
	prefix := nodePrefix(directory, r.Node)
	key = fmt.Sprintf("%s%020d.json.gz", prefix, r.Written)
	old := []string{last}
	if !strings.HasPrefix(last, prefix) || last >= key {
		old = nil // delete later reports too, in case the clock was set back
		for o, err := range b.List(ctx, prefix, "") {
			if err != nil {
				return "", err
			}
			if o.Key != key && isReport(o.Key) {
				old = append(old, o.Key)
			}
		}
	}
	if err := bucket.Write(ctx, b, key, content); err != nil {
		return "", err
	}
	if len(old) == 0 {
		return key, nil
	}
	return key, b.Delete(ctx, old...)
}

// isReport distinguishes the key of a report from the key of a foreign object in the same
// directory.
func isReport(key string) bool {
	written, ok := strings.CutSuffix(key[strings.LastIndexByte(key, '/')+1:], ".json.gz")
	return ok && len(written) == 20 && strings.Trim(written, "0123456789") == ""
}

// reports returns the newest report of each node.
func reports(ctx context.Context, b bucket.Bucket, directory string) ([]*Report, error) {
	newest, err := newestReports(ctx, b, directory)
	if err != nil {
		return nil, err
	}
	var all []*Report
	for _, key := range newest {
		r, err := readReport(ctx, b, key)
		if err != nil {
			return nil, err
		}
		all = append(all, r)
	}
	return sortedReports(all), nil
}

// newestReports returns the key of the newest report of each node.
func newestReports(ctx context.Context, b bucket.Bucket, directory string) (map[string]string, error) {
	newest := map[string]string{}
	for o, err := range b.List(ctx, directory+reportsElement, "") {
		if err != nil {
			return nil, err
		}
		if isReport(o.Key) {
			// keys are listed in order of time
			newest[o.Key[:strings.LastIndexByte(o.Key, '/')]] = o.Key
		}
	}
	return newest, nil
}

func sortedReports(all []*Report) []*Report {
	slices.SortFunc(all, func(a, b *Report) int { return cmp.Or(cmp.Compare(a.Written, b.Written), cmp.Compare(a.Node, b.Node)) })
	return all
}

var errDamaged = errors.New("it is damaged; delete it to continue without the offsets of its groups")

func readReport(ctx context.Context, b bucket.Bucket, key string) (*Report, error) {
	content, err := bucket.ReadAll(ctx, b, key, reportBytesMax)
	if err != nil {
		return nil, err
	}
	r := &Report{}
	if err = decompress(content, r); err != nil {
		err = fmt.Errorf("%w: %w", errDamaged, err)
	}
	if err == nil && r.Version != version {
		err = unsupportedVersion(r.Version)
	}
	if err != nil {
		return nil, fmt.Errorf("report %s/%s: %w", b.Name(), key, err)
	}
	return r, nil
}

// compress returns v as JSON in gzip.
func compress(v any) ([]byte, error) {
	var content bytes.Buffer
	z := gzip.NewWriter(&content)
	err := json.NewEncoder(z).Encode(v)
	err = cmp.Or(err, z.Close())
	return content.Bytes(), err
}

// decompress is the inverse of compress. It reads to the end, where the checksum is.
func decompress(content []byte, v any) error {
	z, err := gzip.NewReader(bytes.NewReader(content))
	if err != nil {
		return err
	}
	limited := io.LimitReader(z, reportBytesMax)
	if err := json.NewDecoder(limited).Decode(v); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, limited)
	return err
}

// place names a partition by its topic's name or ID.
type place struct {
	topic     string
	partition int32
}

// merged combines the reports of all nodes.
type merged struct {
	logs    map[place]Log             // by topic ID
	names   map[string]string         // of topics, by ID
	offsets map[Text]map[place]Offset // by group, then topic name
	shares  bool                      // some offsets are states of share groups
}

// merge combines reports. If two have the same partition, the higher leader epoch wins. If two have
// the same offset of a group, the later commit wins.
func merge(all []*Report) *merged {
	m := &merged{logs: map[place]Log{}, names: map[string]string{}, offsets: map[Text]map[place]Offset{}}
	for _, r := range all {
		for _, l := range r.Logs {
			at := place{l.Topic, l.Partition}
			m.names[l.Topic] = cmp.Or(l.Name, m.names[l.Topic])
			if known, ok := m.logs[at]; !ok || l.LeaderEpoch >= known.LeaderEpoch {
				m.logs[at] = l
			}
		}
		for _, g := range r.Groups {
			offsets := m.offsets[g.ID]
			if offsets == nil {
				offsets = map[place]Offset{}
				m.offsets[g.ID] = offsets
			}
			m.shares = m.shares || g.Shares != nil
			for _, o := range slices.Concat(g.Offsets, g.Shares) {
				at := place{o.Topic, o.Partition}
				if known, ok := offsets[at]; !ok || o.Committed >= known.Committed {
					offsets[at] = o
				}
			}
		}
	}
	return m
}
