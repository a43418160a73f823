package backup

import (
	"context"
	"slices"

	"chronik/internal/cluster/metadata"
)

// tokens copies delegation tokens. A user that keeps its password also keeps its tokens, and gets
// none: they would give the other cluster's user of that name the rights of this one.
func (c *copier) tokens(ctx context.Context) error {
	img := c.store.Image()
	follows := func(t *metadata.Token) bool { return c.follows && !c.keeps(t.Owner) }
	var removed []string
	for id, t := range img.Tokens() {
		if follows(t) && c.from.img.Token(id) == nil {
			removed = append(removed, id)
		}
	}
	var copied []metadata.Token
	for id, t := range c.from.img.Tokens() {
		old := img.Token(id)
		if !c.follows && old == nil || follows(t) && (old == nil || old.ExpiryMillis != t.ExpiryMillis) {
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
