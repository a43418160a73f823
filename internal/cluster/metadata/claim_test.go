package metadata

import (
	"slices"
	"testing"

	pb "chronik/internal/cluster/metadata/metadatapb"
)

// However often the next claim fails to be written, the image knows the one that the bucket has.
func TestClaimsKeepTheNewestInTheBucket(t *testing.T) {
	img, count := Empty(), 0
	add := func(number int64) [16]byte {
		count++
		id := [16]byte{byte(count), byte(count >> 8)}
		record := &pb.Record{Kind: &pb.Record_BucketClaimed{BucketClaimed: ClaimMessage(Claim{ID: id, Number: number})}}
		img, _ = img.Apply(img.Offset()+1, &pb.Entry{Records: []*pb.Record{record}})
		return id
	}
	var written, attempt [16]byte
	for number := range int64(100) {
		written = add(number + 1)
	}
	for range 3 * claimsMax {
		attempt = add(101)
	}
	if c, ok := img.Claim(written); !ok || c.Number != 100 || c.Offset != 100 {
		t.Errorf("the last claim that was written: %+v, %v", c, ok)
	}
	if _, ok := img.Claim(attempt); !ok || len(img.Claims()) != claimsMax {
		t.Errorf("has the last attempt: %v, %d claims", ok, len(img.Claims()))
	}
	decoded, err := DecodeSnapshot(img.EncodeSnapshot())
	if err != nil || !slices.Equal(decoded.Claims(), img.Claims()) {
		t.Errorf("a snapshot has other claims: %v", err)
	}
}
