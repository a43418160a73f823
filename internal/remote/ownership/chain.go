package ownership

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/carryover"
)

const (
	// Version is the format version of backups, claims, reports, cuts and the objects of a restore.
	Version = 1
	// kept is the number of backups that stay in the bucket.
	kept = 100
	// backupBytesMax limits the size of a backup. A million partitions take about a third of it.
	backupBytesMax = 1 << 30
)

// Entry describes a backup of the metadata. In the backup's object, the Entry is followed by a
// snapshot of the metadata.
type Entry struct {
	Version int    `json:"version"`
	Number  int64  `json:"number"`
	Cluster string `json:"cluster"` // the cluster that wrote the backup
	// Owners are the clusters that have used the directory, the current one last.
	Owners     []string        `json:"owners"`
	Written    int64           `json:"written"` // milliseconds since 1970
	Offset     metadata.Offset `json:"offset"`  // the metadata offset of the snapshot
	Topics     int             `json:"topics"`
	Partitions int             `json:"partitions"`
	// Transactions is the topic ID of __transaction_state in hexadecimal, by which its records are
	// found among the published records (packs). It is empty if that topic does not exist.
	Transactions string `json:"transactions,omitempty"`
	// Retention is the default for topics that do not configure retention; nil if it is unknown.
	Retention *Retention `json:"retention,omitempty"`
	// Settings are those in the configuration file of the node that wrote the backup.
	Settings carryover.Settings `json:"settings,omitzero"`
	// Claim is the ID of the claim on the directory (claim.go) that was the last change to the
	// image; empty if the last change was something else.
	Claim string `json:"claim,omitempty"`
	// Restoring is the number of the backup from which the cluster is being restored; 0 if no
	// restore is in progress.
	Restoring int64  `json:"restoring,omitempty"`
	Bytes     int    `json:"bytes"`  // the size of the snapshot
	Sum       string `json:"sha256"` // the checksum of the snapshot

	// damaged is set if the header is damaged, and the fields but Number are an earlier backup's.
	damaged error
}

// Owner is the cluster that may use the directory.
func (e *Entry) Owner() string { return e.Owners[len(e.Owners)-1] }

// Ousted reports whether an earlier owner has taken the directory back from a cluster. What that
// cluster has written is then not part of the directory's history.
func (e *Entry) Ousted(cluster string) bool {
	at := slices.Index(e.Owners, cluster)
	if at < 0 || cluster == e.Owner() {
		return false
	}
	returned := func(earlier string) bool { return slices.Contains(e.Owners[at:], earlier) }
	return slices.ContainsFunc(e.Owners[:at], returned)
}

// Chain is the sequence of metadata backups in a directory of the bucket.
type Chain struct {
	Bucket    bucket.Bucket
	Directory string
}

// NewChain returns the backups in a directory.
func NewChain(b bucket.Bucket, directory string) *Chain { return &Chain{b, directory} }

const backupsElement = "/backups/"

func (c *Chain) prefix() string { return c.Directory + backupsElement }

// Key returns the key of a backup.
func (c *Chain) Key(number int64) string { return fmt.Sprintf("%s%020d", c.prefix(), number) }

// Newest returns the last backup; nil if there is none. known is a backup found earlier, or nil. It
// shortens the listing, and is returned if there is no later backup.
func (c *Chain) Newest(ctx context.Context, known *Entry) (*Entry, error) {
	number, after := int64(0), ""
	if known != nil {
		after = c.Key(known.Number - 1)
	}
	for o, err := range c.Bucket.List(ctx, c.prefix(), after) {
		if err != nil {
			return nil, err
		}
		if n, err := strconv.ParseInt(strings.TrimPrefix(o.Key, c.prefix()), 10, 64); err == nil {
			number = max(number, n)
		}
	}
	switch {
	case known != nil && number == known.Number && known.damaged == nil:
		return known, nil
	case known != nil && number == 0: // list from the start: not all stores can continue a listing after a key
		last, err := c.Newest(ctx, nil)
		if err == nil && (last == nil || last.Number < known.Number) { // the listing may be outdated
			if _, err := c.Entry(ctx, known.Number); err == nil {
				return known, nil
			}
		}
		return last, err
	case number == 0:
		return nil, nil
	}
	return c.entryOrEarlier(ctx, number)
}

// Latest is like Newest, but returns an error if there is no backup.
func (c *Chain) Latest(ctx context.Context, known *Entry) (*Entry, error) {
	e, err := c.Newest(ctx, known)
	if err == nil && e == nil {
		err = fmt.Errorf("%s has no backup of a cluster %s", c.Bucket.Name(), c.Directory)
	}
	return e, err
}

// Origin returns the backup that a restore uses: e, or an earlier one while a restore is in
// progress.
func (c *Chain) Origin(ctx context.Context, e *Entry) (*Entry, error) {
	if e.Restoring == 0 {
		return e, nil
	}
	return c.entryOrEarlier(ctx, e.Restoring)
}

// Entry reads the description of a backup without its snapshot.
func (c *Chain) Entry(ctx context.Context, number int64) (*Entry, error) {
	head := make([]byte, 16<<10)
	n, err := c.Bucket.ReadAt(ctx, c.Key(number), head, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	e, _, err := decodeEntry(head[:n])
	if err == nil && e.Number != number {
		err = fmt.Errorf("%w: it has the number %d", errDamaged, e.Number)
	}
	if err != nil {
		return nil, fmt.Errorf("backup %s/%s: %w", c.Bucket.Name(), c.Key(number), err)
	}
	return e, nil
}

// Read returns a backup with its image.
func (c *Chain) Read(ctx context.Context, number int64) (*Entry, *metadata.Image, error) {
	content, err := bucket.ReadAll(ctx, c.Bucket, c.Key(number), backupBytesMax)
	if err != nil {
		return nil, nil, err
	}
	e, snapshot, err := decodeEntry(content)
	var img *metadata.Image
	if err == nil {
		if len(snapshot) != e.Bytes || sum(snapshot) != e.Sum || e.Number != number {
			err = fmt.Errorf("%w: its checksum or number does not match", errDamaged)
		} else {
			img, err = metadata.DecodeSnapshot(snapshot)
		}
	}
	if err != nil {
		return nil, nil, fmt.Errorf("backup %s/%s: %w", c.Bucket.Name(), c.Key(number), err)
	}
	return e, img, nil
}

func decodeEntry(b []byte) (e *Entry, rest []byte, err error) {
	line, rest, ok := bytes.Cut(b, []byte("\n"))
	if !ok {
		return nil, nil, fmt.Errorf("%w: its header line is incomplete", errDamaged)
	}
	e = &Entry{}
	if err := json.Unmarshal(line, e); err != nil {
		return nil, nil, fmt.Errorf("%w: %w", errDamaged, err)
	}
	switch {
	case e.Version > Version:
		return nil, nil, UnsupportedVersion(e.Version)
	case e.Version != Version || len(e.Owners) == 0 || e.Owner() != e.Cluster || e.Number <= 0 || e.Bytes < 0:
		return nil, nil, fmt.Errorf("%w: its header lacks the backup's version, number or owner", errDamaged)
	}
	return e, rest, nil
}

// Add writes a backup and returns the entry that is stored under its number. That is another
// writer's entry if that writer was first.
func (c *Chain) Add(ctx context.Context, e Entry, img *metadata.Image) (*Entry, error) {
	snapshot := img.EncodeSnapshot()
	e.Version = Version
	e.Offset = img.Offset()
	e.Topics = img.TopicCount()
	e.Partitions = img.PartitionCount()
	if !img.Has(compat.BackupSettings) {
		e.Settings = nil
	}
	e.Bytes, e.Sum = len(snapshot), sum(snapshot)
	if topic := img.Topic(kafka.TransactionStateTopic); topic != nil {
		e.Transactions = topic.ID.Hex()
	}
	head, err := json.Marshal(&e)
	if err != nil {
		return nil, err
	}
	content := slices.Concat(head, []byte("\n"), snapshot)
	switch err := bucket.Write(ctx, c.Bucket, c.Key(e.Number), content); {
	case errors.Is(err, bucket.ErrExists):
		return c.Entry(ctx, e.Number)
	case err != nil:
		return nil, err
	}
	return &e, nil
}

// pruneEvery is the number of backups between two searches for old backups to delete.
const pruneEvery = 10

// Prune deletes old backups, but none with a number of keep or higher.
func (c *Chain) Prune(ctx context.Context, newest, keep int64) error {
	var old []string
	for o, err := range c.Bucket.List(ctx, c.prefix(), "") {
		if err != nil {
			return err
		}
		if o.Key >= c.Key(min(newest-kept, keep)) {
			break
		}
		if _, err := strconv.ParseInt(strings.TrimPrefix(o.Key, c.prefix()), 10, 64); err == nil {
			old = append(old, o.Key)
		}
	}
	if len(old) == 0 {
		return nil
	}
	return bucket.DeleteSuperseded(ctx, c.Bucket, old, c.Key(newest), c.Key(keep))
}

func sum(b []byte) string {
	s := sha256.Sum256(b)
	return hex.EncodeToString(s[:])
}

// UnsupportedVersion returns the error for an object that does not have this release's Version.
func UnsupportedVersion(v int) error {
	return fmt.Errorf("format version %d is not supported; this release reads version %d", v, Version)
}

// Retention is the default retention of a cluster's topics. It may come from configuration files,
// which are lost with the nodes.
type Retention struct {
	Millis int64 `json:"ms"`
	Bytes  int64 `json:"bytes"`
}

// RetentionOf returns the default retention in a configuration.
func RetentionOf(c *config.Config) *Retention {
	return &Retention{c.Topic.RetentionMillis, c.Topic.RetentionBytes}
}

// Record says which cluster uses a directory in the bucket.
type Record struct {
	Owner string // the ID of the cluster that owns the directory
	// Source is the cluster that has written the records: the owner, or the cluster that the owner
	// is about to replace.
	Source string
	// Transactions is the topic ID of the source's __transaction_state; zero if that topic's
	// records are not published.
	Transactions kafka.TopicID
	// Saved is the time of the source's last backup, in milliseconds since 1970.
	Saved int64
}

// Read reads from the bucket which cluster uses a directory.
func Read(ctx context.Context, b bucket.Bucket, directory string) (o Record, err error) {
	c := &Chain{b, directory}
	newest, err := c.Latest(ctx, nil)
	if err != nil {
		return o, err
	}
	from, err := c.Origin(ctx, newest)
	if err != nil {
		return o, err
	}
	o.Owner, o.Source, o.Saved = newest.Owner(), from.Owner(), from.Written
	o.Transactions = ParseTopicID(from.Transactions)
	return o, nil
}

// ParseTopicID decodes a hexadecimal topic ID from an object in the bucket; zero if it is
// invalid.
func ParseTopicID(digits string) (id kafka.TopicID) {
	if b, err := hex.DecodeString(digits); err == nil && len(b) == len(id) {
		id = kafka.TopicID(b)
	}
	return id
}
