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

func TestClaimsOfACopyAreDisowned(t *testing.T) {
	img := Empty()
	var own []Claim
	add := func(number int64) {
		c := Claim{ID: [16]byte{byte(len(own)), byte(len(own) >> 8)}, Number: number, Offset: img.Offset() + 1}
		record := &pb.Record{Kind: &pb.Record_BucketClaimed{BucketClaimed: ClaimMessage(c)}}
		img, _ = img.Apply(c.Offset, &pb.Entry{Records: []*pb.Record{record}})
		own = append(own, c)
		if i := slices.IndexFunc(own, img.Disowns); i >= 0 {
			t.Fatalf("after claim %d, the image disowns its own %+v", number, own[i])
		}
	}
	for number := range int64(100) {
		add(number + 1)
	}
	add(105)
	for _, foreign := range []Claim{{Number: 100, Offset: 99}, {Number: 106, Offset: 102}, {Number: 103, Offset: 5}} {
		if foreign.ID[15] = 1; !img.Disowns(foreign) {
			t.Errorf("the image does not disown %+v", foreign)
		}
	}
	for range 2 * claimsMax { // attempts that fail
		add(106)
	}
	for number := range int64(120) { // a new bucket
		add(number + 1)
	}
}
