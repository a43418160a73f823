package metadata

import (
	"fmt"
	"slices"

	pb "chronik/internal/cluster/metadata/metadatapb"
)

// claimsMax is the maximum number of [Claim] records that an image keeps.
const claimsMax = 64

// Claim is the metadata record that precedes a claim object. By writing that object, a node takes
// ownership of the cluster's directory in the bucket.
//
// Two clusters that were started from copies of the same disks have the same cluster ID, and would
// overwrite each other's objects. So a claim's random ID is committed to the metadata before its
// object is written, and only a cluster whose metadata have the ID of the newest object may use the
// directory. A copy that was made before claim 7 does not know that ID, and stays out.
type Claim struct {
	ID     [16]byte // random, and stored in the claim object too
	Number int64    // the sequence number of the claim object
	Offset Offset   // the metadata offset of the claim's record
}

// ClaimBucket commits a claim; the controller sets its Offset. Forced means that an operator takes
// the directory over from another cluster, or from another copy of this one. All leader epochs then
// rise by PromotedEpochs, so that they exceed the epochs of the previous owner's records.
type ClaimBucket struct {
	Claim  Claim
	Forced bool
}

// Claims returns the latest claims on the cluster's directory in the bucket, oldest first; the
// slice must not be changed.
func (img *Image) Claims() []Claim { return img.claims }

// Claim returns the claim with the given ID from Claims.
func (img *Image) Claim(id [16]byte) (Claim, bool) {
	i := slices.IndexFunc(img.claims, func(c Claim) bool { return c.ID == id })
	if i < 0 {
		return Claim{}, false
	}
	return img.claims[i], true
}

// Disowns reports whether a claim is known to be of another copy of this cluster. A node asks it
// after a barrier. The answer is false for a claim so old that the image could have dropped it.
func (img *Image) Disowns(c Claim) bool {
	if _, own := img.Claim(c.ID); own || len(img.claims) == 0 {
		return false
	}
	if len(img.claims) < claimsMax {
		return true
	}
	// From the first claim with the second number on, the image has dropped none.
	whole := max(0, slices.IndexFunc(img.claims, func(k Claim) bool { return k.Number != img.claims[0].Number }))
	if c.Offset > img.claims[whole].Offset {
		return true
	}
	// The copy is older. Then this cluster has skipped its numbers to take the directory back.
	next := slices.IndexFunc(img.claims, func(k Claim) bool { return k.Number >= c.Number })
	return next > whole && img.claims[next].Number > c.Number
}

// bucketClaimed adds a claim, and drops an old one if there are more than claimsMax. It avoids
// dropping a claim whose Number precedes the new claim's: one of those is the newest claim in the
// bucket, however many attempts to write the next one have failed.
func (f *fold) bucketClaimed(m *pb.BucketClaim) {
	next, _ := ClaimOf(m) // DecodeEntry has checked the claim
	next.Offset = f.img.offset
	claims := slices.Concat(f.img.claims, []Claim{next})
	if len(claims) > claimsMax {
		i := slices.IndexFunc(claims, func(c Claim) bool { return c.Number != next.Number-1 && c.Number != next.Number })
		if i < 0 {
			i = slices.IndexFunc(claims, func(c Claim) bool { return c.Number == next.Number })
		}
		if i == claimsMax { // all other claims have the previous number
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
