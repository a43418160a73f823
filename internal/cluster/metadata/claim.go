package metadata

import (
	"fmt"
	"slices"

	"chronik/internal/base/compat"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// ClaimLevel is the lowest cluster level at which the metadata contain claims.
const ClaimLevel compat.Level = 8

// claimsMax is the number of claims that an image keeps.
const claimsMax = 64

// Claim announces an object with which a node claims the cluster's directory in the bucket. The
// record is committed before the object is written, so only copies of the metadata that were made
// later know the ID.
type Claim struct {
	ID     [16]byte // random
	Number int64    // of the object
	Offset Offset   // of the record
}

// ClaimBucket commits a claim; the controller sets its Offset. Forced means that the claim replaces
// another history: all leader epochs rise by PromotedEpochs, above the epochs of that history's
// records.
type ClaimBucket struct {
	Claim  Claim
	Forced bool
}

// Claims returns the last claims, oldest first; the slice must not be changed.
func (img *Image) Claims() []Claim { return img.claims }

// Claim returns the claim with the given ID from Claims.
func (img *Image) Claim(id [16]byte) (Claim, bool) {
	i := slices.IndexFunc(img.claims, func(c Claim) bool { return c.ID == id })
	if i < 0 {
		return Claim{}, false
	}
	return img.claims[i], true
}

// bucketClaimed keeps the claims with the previous number, however many attempts to write the next
// object fail, because one of these claims is the newest in the bucket.
func (f *fold) bucketClaimed(m *pb.BucketClaim) {
	next, _ := ClaimOf(m) // DecodeEntry has checked the claim
	next.Offset = f.img.offset
	claims := append(slices.Clone(f.img.claims), next)
	if len(claims) > claimsMax {
		i := slices.IndexFunc(claims, func(c Claim) bool { return c.Number != next.Number-1 && c.Number != next.Number })
		if i < 0 {
			i = slices.IndexFunc(claims, func(c Claim) bool { return c.Number == next.Number })
		}
		if i == claimsMax { // all others have the previous number
			i = 0
		}
		claims = slices.Delete(claims, i, i+1)
	}
	f.img.claims = claims
}

// ClaimMessage encodes a claim.
func ClaimMessage(c Claim) *pb.BucketClaim {
	return &pb.BucketClaim{Id: c.ID[:], Number: c.Number, Offset: int64(c.Offset)}
}

// ClaimOf is the inverse of ClaimMessage.
func ClaimOf(m *pb.BucketClaim) (Claim, error) {
	if len(m.GetId()) != 16 {
		return Claim{}, fmt.Errorf("the ID of a claim has %d bytes, want 16", len(m.GetId()))
	}
	return Claim{ID: [16]byte(m.GetId()), Number: m.GetNumber(), Offset: Offset(m.GetOffset())}, nil
}
