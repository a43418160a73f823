package link

import (
	"context"

	"chronik/internal/cluster/metadata"
)

// CopyGroups copies the source's committed offsets in the named topics, as far as these are fed.
// withMembers are the groups, sorted, that read one of the topics and still have members at the
// source. An error means that some offsets were not copied. Any node can call it, and repeat it.
func (s *Service) CopyGroups(ctx context.Context, link *metadata.Link, source *Source, topics []string) (withMembers []string, err error) {
	return nil, nil
}
