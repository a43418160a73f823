package backup

import (
	"context"
	"errors"
	"fmt"

	"chronik/internal/remote/bucket"
)

// Right after a promotion or restore, the newest records are only on the new cluster's disks and in
// the old cluster's packs. The new cluster then uploads them to its tiers, saves a backup, and
// writes an object under savedKey. Until that object exists, the old packs stay, and a restore of
// the new cluster uses them.

func savedKey(directory, cluster string) string {
	return directory + "/restores/" + cluster + ".saved.json"
}

// Takeover returns the result of a cluster's restore or promotion in a directory, nil if there is
// none, and whether the cluster has yet to save the records that it took over.
func Takeover(ctx context.Context, b bucket.Bucket, directory, cluster string) (r *Result, unsaved bool, err error) {
	if r, err = readResult(ctx, b, resultKey(directory, cluster)); r == nil {
		return nil, false, err
	}
	_, err = b.Stat(ctx, savedKey(directory, cluster))
	if errors.Is(err, bucket.ErrNotFound) {
		return r, true, nil
	}
	return r, false, err
}

// MarkSaved says that the tiers and the backups of a cluster have all records that it took over.
func MarkSaved(ctx context.Context, b bucket.Bucket, directory, cluster string, now int64) error {
	content := fmt.Appendf(nil, `{"version":%d,"saved":%d}`, version, now)
	return bucket.Ensure(ctx, b, savedKey(directory, cluster), content)
}

// TransactionsOf returns [Entry.Transactions] of a backup; empty if the backup was deleted.
func TransactionsOf(ctx context.Context, b bucket.Bucket, directory string, number int64) (string, error) {
	e, err := (&chain{b, directory}).entry(ctx, number)
	switch {
	case errors.Is(err, bucket.ErrNotFound):
		return "", nil
	case err != nil:
		return "", err
	}
	return e.Transactions, nil
}
