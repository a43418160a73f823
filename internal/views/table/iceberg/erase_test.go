package iceberg

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
)

// Another writer cannot commit a file that was deleted under it.
func TestDeleteUnnamedFencesOtherWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, b := t.Context(), buckettest.NewMem(clock.System{}, 1)
		upload := func(key string) []DataFile {
			if err := bucket.Write(ctx, b, key, []byte("rows")); err != nil {
				t.Fatal(err)
			}
			return []DataFile{{Path: Location(b, key), Format: "PARQUET", Records: 1, Bytes: 4}}
		}
		table, err := Create(b, "t").Append(ctx, upload("t/data/named.parquet"), Change{Now: time.Now()})
		if err != nil {
			t.Fatal(err)
		}
		others := upload("t/data/other.parquet")
		if _, err := table.DeleteUnnamed(ctx, time.Now(), nil); err != nil {
			t.Fatal(err)
		}
		if left := b.Holding("rows"); !slices.Contains(left, "t/data/named.parquet") || slices.Contains(left, "t/data/other.parquet") {
			t.Errorf("%v are left", left)
		}
		if _, err := table.Append(ctx, others, Change{Now: time.Now()}); !errors.Is(err, ErrLost) {
			t.Errorf("the other writer's commit: %v", err)
		}
	})
}
