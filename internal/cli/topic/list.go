package topic

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/topicapi"
	"chronik/internal/node/http/web"
)

// topicRow is a topic in the output of `topic list --json`.
type topicRow struct {
	Name       string `json:"name"`
	ID         string `json:"id"`
	Partitions int    `json:"partitions"`
	Replicas   int    `json:"replicas"`
	Internal   bool   `json:"internal"`
}

// sizedRow is a topic in the output of `topic list --sort COLUMN --json`. It has all fields of a
// topicRow.
type sizedRow struct {
	api.TopicSummary
	Lag api.TopicLag `json:"lag,omitzero"` // absent if no group reads the topic
}

type listFlags struct {
	*connect.ClusterFlags
	internal, reverse bool
	sort              string
}

func newList(c *connect.Flags) *cobra.Command {
	var f listFlags
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List topics",
		Long: `List topics by name. With --sort, the list also has their state, sizes,
traffic in the last minute and largest lag, which come from the HTTP API.
Names are sorted from A to Z, and other columns from the largest down.`,
		Example: "  chronik topic list\n  chronik topic list --sort in\n  chronik topic list --internal --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case !cmd.Flags().Changed("sort") && f.reverse:
				return exit.Usagef("--reverse is only for --sort")
			case !cmd.Flags().Changed("sort"):
				return f.printNames(cmd)
			case !slices.Contains(topicapi.Orders(), f.sort):
				return exit.Usagef("--sort %q: want one of %s", f.sort, strings.Join(topicapi.Orders(), ", "))
			}
			return f.printSizes(cmd)
		},
	}
	f.ClusterFlags = c.AddHTTP(cmd)
	cmd.Flags().BoolVar(&f.internal, "internal", false, "include internal topics")
	cmd.Flags().StringVar(&f.sort, "sort", "", "print all columns, sorted by this `COLUMN`: "+strings.Join(topicapi.Orders(), ", "))
	cmd.Flags().BoolVar(&f.reverse, "reverse", false, "reverse the order of --sort")
	c.AddJSON(cmd)
	return cmd
}

func (f *listFlags) printNames(cmd *cobra.Command) error {
	return f.WithAdmin(cmd, func(ctx context.Context, adm *kadm.Client) error {
		list := adm.ListTopics
		if f.internal {
			list = adm.ListTopicsWithInternal
		}
		details, err := list(ctx)
		if err != nil {
			return err
		}
		rows := []topicRow{}
		for _, t := range details.Sorted() {
			rows = append(rows, topicRow{t.Topic, kafkaID(t.ID), len(t.Partitions), len(t.Partitions[0].Replicas), t.IsInternal})
		}
		table := lists.Map(rows, func(r topicRow) []string { return output.Row(r.Name, r.Partitions, r.Replicas) })
		return f.PrintList(cmd, rows, []string{"TOPIC", "PARTITIONS", "REPLICAS"}, table)
	})
}

// printSizes gets the pages by name and sorts them itself: in another order, a topic whose figures
// change between two pages would be missed or repeated.
func (f *listFlags) printSizes(cmd *cobra.Command) error {
	var groups api.GroupPage
	if err := f.Get(cmd.Context(), "/v1/consumer-groups?limit=1&all_topics=true", &groups); err != nil {
		return err
	}
	lags := map[string]api.TopicLag{}
	for _, l := range groups.Topics {
		lags[l.Topic] = l
	}
	rows, missing := []sizedRow{}, groups.Missing
	for after, more := "", true; more; more = after != "" {
		var page api.TopicPage
		path := fmt.Sprintf("/v1/topic-summaries?limit=%d&internal=%t&after=%s", web.PageMax, f.internal, url.QueryEscape(after))
		if err := f.Get(cmd.Context(), path, &page); err != nil {
			return err
		}
		for _, t := range page.Topics {
			rows = append(rows, sizedRow{t, lags[t.Name]})
		}
		after, missing = page.Next, append(missing, page.Missing...)
	}
	key := func(r sizedRow) api.PageKey { return topicapi.SortKey(f.sort, r.TopicSummary, r.Lag) }
	slices.SortFunc(rows, func(a, b sizedRow) int { return key(a).Compare(key(b)) })
	if f.reverse {
		slices.Reverse(rows)
	}
	for _, text := range lists.Set(missing) {
		output.Note(cmd, "%s", text)
	}
	header := strings.Fields("TOPIC PARTITIONS REPLICAS STATE OFFSETS DISK BUCKET IN OUT GROUPS LAG")
	return f.PrintList(cmd, rows, header, lists.Map(rows, sizedRow.cells))
}

func (r sizedRow) cells() []string {
	offsets, lag := fmt.Sprint(r.Offsets), "-"
	if r.Partial {
		offsets = "at least " + offsets
	}
	if least := max(r.Lag.Lag, 0); r.Lag.Uncommitted > 0 {
		lag = fmt.Sprint(least, " to ", least+r.Lag.Uncommitted)
	} else if r.Lag.Groups > 0 {
		lag = fmt.Sprint(least)
	}
	some := func(partitions int, state string) string {
		if partitions == 0 {
			return ""
		}
		return fmt.Sprint(partitions, " ", state)
	}
	state := cmp.Or(some(r.Offline, "offline"), some(r.UnderMinISR, "below min. ISR"), some(r.UnderReplicated, "under-replicated"), "in sync")
	return output.Row(r.Name, r.Partitions, r.Replicas, state, offsets, human.Size(r.DiskBytes), human.Size(r.BucketBytes),
		human.Size(r.Traffic.BytesIn)+"/s", human.Size(r.Traffic.BytesOut)+"/s", r.Lag.Groups, lag)
}
