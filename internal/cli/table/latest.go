package table

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"chronik/internal/base/human"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

// latestRow returns the line of `table list` for a table of latest rows.
func latestRow(topic string, t *api.LatestTableView) []string {
	problem := cmp.Or(strings.Join(t.Problems, "; "), t.Advice, "-")
	return output.Row(topic+" (latest)", t.Rows, t.Files, human.Size(t.Bytes), latestLag(t), problem)
}

func latestLag(t *api.LatestTableView) string {
	if t.Building {
		return "being built"
	}
	return lagText(t.LagRecords, t.LagSeconds)
}

func printLatest(p *output.Lines, t *api.LatestTableView) {
	p.Printf("")
	p.Printf("latest: %s in %s, %s", human.Count(t.Rows, "row"), human.Count(t.Files, "file"), human.Size(t.Bytes))
	p.Printf("  lag       %s", latestLag(t))
	for _, problem := range t.Problems {
		p.Printf("  problem   %s", problem)
	}
	if t.Keyless > 0 {
		p.Printf("  left out  %s without a key", human.Count(t.Keyless, "record"))
	}
	if t.Advice != "" {
		p.Printf("  advice    %s", t.Advice)
	}
	if t.Location != "" {
		p.Printf("  location  %s", t.Location)
	}
}

func whyLatestBehind(t *api.LatestTableView) error {
	if len(t.Problems) > 0 {
		return fmt.Errorf("the table of latest rows has not caught up: %s", t.Problems[0])
	}
	return errors.New("the table of latest rows has not caught up yet; a large one takes minutes")
}
