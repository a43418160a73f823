package iceberg

import (
	"context"
	"path"
	"time"
)

// pruneInterval is the shortest time for which the manifests of an expired snapshot stay, because a
// query may be reading them.
const pruneInterval = 10 * time.Minute

// Pruner deletes a table's metadata as commits make them obsolete. [Table.Sweep] alone would leave
// three days of versions, each of which lists all snapshots. The zero value is ready for use.
//
// A version is deleted when it has left the metadata log. Manifests and manifest lists take two
// searches. Suppose that the search after version 200 finds a manifest that no snapshot names. It
// may belong to another writer's attempt at version 201. If no snapshot names it after this writer
// has committed version 300, none ever will: a commit names only files of the version before it,
// and files that it has written since it read that version. The proof needs no clock.
type Pruner struct {
	version  int // of the last call
	commits  int // since the last search
	searched time.Time
	unnamed  map[string]bool // the keys that the last search found in no snapshot
}

// Prune does nothing unless t is the result of a commit since the last call. It deletes no data
// files. All writers of the table must detect reused versions, as Table.publish does.
func (p *Pruner) Prune(ctx context.Context, t *Table, now time.Time) error {
	if !t.committed || t.Version == p.version {
		return nil
	}
	p.version = t.Version
	p.commits++
	if err := t.delete(ctx, t.obsolete); err != nil {
		return err
	}
	if p.commits < metadataLogMax || now.Sub(p.searched).Abs() < pruneInterval {
		return nil
	}
	p.commits = 0 // also after a failure: a search reads all manifest lists
	p.searched = now
	return p.search(ctx, t)
}

func (p *Pruner) search(ctx context.Context, t *Table) error {
	named, _, err := t.namedManifests(ctx)
	if err != nil {
		return err
	}
	var dead []string
	unnamed := map[string]bool{}
	for o, err := range t.bucket.List(ctx, t.dir+"/metadata/", "") {
		switch {
		case err != nil:
			return err
		case named[o.Key] || path.Ext(o.Key) != ".avro" || !t.sweepable(o.Key):
		case p.unnamed[o.Key]:
			dead = append(dead, o.Key)
		default:
			unnamed[o.Key] = true
		}
	}
	p.unnamed = unnamed
	return t.delete(ctx, dead)
}

func (t *Table) delete(ctx context.Context, keys []string) error {
	if len(keys) == 0 {
		return nil
	}
	return t.bucket.Delete(ctx, keys...)
}

// confirm checks that the version that was just created is a commit, and notes the obsolete ones.
//
// Suppose that a writer stalls at version 10, while another one commits up to 200 and deletes
// version 11. The first one can then create version 11 again. A version is deleted only once a much
// later one exists, so a listing shows this. In a derived table, any later one may do.
func (t *Table) confirm(ctx context.Context) error {
	for o, err := range t.bucket.List(ctx, t.dir+"/metadata/v", "") {
		version := versionOf(t.dir, o.Key)
		switch {
		case err != nil:
			return err
		case version > t.Version+metadataLogMax:
			return ErrLost
		case version > t.Version && t.Meta.derived():
			return ErrLost
		case version > 0 && t.sweepable(o.Key):
			t.obsolete = append(t.obsolete, o.Key)
		}
	}
	t.committed = true
	return nil
}
