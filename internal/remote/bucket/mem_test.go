package bucket_test

import (
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
)

func TestMem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { bucket.Suite(t, buckettest.NewMem(clock.System{}, 1)) })
}
