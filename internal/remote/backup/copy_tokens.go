package backup

import (
	"bytes"
	"context"
	"slices"

	"chronik/internal/cluster/metadata"
)

// tokens copies delegation tokens. It skips the tokens of a user who has a different password here:
// they would let the other cluster's user of that name log in as the local one. A standby removes
// all tokens that it did not copy, because it could not expire them.
func (c *copier) tokens(ctx context.Context) error {
	img := c.store.Image()
	keeps := c.keeps
	if !c.follows {
		keeps = func(user string) bool { return !bytes.Equal(img.Salts(user), c.from.img.Salts(user)) }
	}
	var removed []string
	for id, t := range img.Tokens() {
		if c.follows && (keeps(t.Owner) || c.from.img.Token(id) == nil) {
			removed = append(removed, id)
		}
	}
	var copied []metadata.Token
	for id, t := range c.from.img.Tokens() {
		old := img.Token(id)
		if (old == nil || c.follows && old.ExpiryMillis != t.ExpiryMillis) && !keeps(t.Owner) {
			copied = append(copied, *t)
		}
	}
	var changes []metadata.ChangeTokens
	for part := range slices.Chunk(removed, metadata.TokensPerChange) {
		changes = append(changes, metadata.ChangeTokens{Remove: part, Reason: c.reason()})
	}
	for part := range slices.Chunk(copied, metadata.TokensPerChange/10) { // a token can have 8 KiB
		changes = append(changes, metadata.ChangeTokens{Copy: part, Reason: c.reason()})
	}
	for _, change := range changes {
		if err := c.store.ChangeTokens(ctx, change); err != nil {
			return c.result.fail("delegation tokens", err)
		}
	}
	return nil
}
