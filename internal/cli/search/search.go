package search

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/human"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
	searchquery "chronik/internal/views/search/query"
)

// searchFlags are the flags of search and trace.
type searchFlags struct {
	*connect.ClusterFlags
	since, until string
	limit        int
	format       output.Format
	oldest, raw  bool
	decoders     output.Decoders
}

const queryHelp = `
  timeout customer:42        records with both; AND is the same
  (a OR b) AND NOT c         operators are in capital letters
  "connection refused"       consecutive words
  time*                      words that begin with time
  order.customer:42          a field of JSON values, or of values with a schema
  amount:5  amount:>100      numbers; also a range, amount:5..9
  key:4711  header.NAME:x    the key, a header; also value: and partition:
  key=4711                   exactly this text

Matching ignores case. Put the query in single quotes, so that the shell
does not change it.`

// quotedQuery adds a hint to the error for too many arguments.
func quotedQuery(check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		err := check(cmd, args)
		if err != nil && len(args) > 1 {
			return fmt.Errorf("%w; put the query in single quotes: 'a OR b'", err)
		}
		return err
	}
}

// Command returns `chronik search`.
func Command() *cobra.Command {
	s := &searchFlags{}
	var counts countFlags
	cmd := &cobra.Command{
		Use:   "search TOPIC [QUERY]",
		Short: "Find the records of a topic that match a query",
		Long: `Search prints the newest matching records. Without a query, all records match.
` + queryHelp + `

With the topic setting chronik.search=true, an index makes searches fast.
Without it, all records are read. The exit code is 1 if something could not be
searched.

--count, --group-by and --interval count all matches instead of printing them.`,
		Example: `  chronik search orders 'timeout AND customer:42' --since 2h
  chronik search orders 'level:error NOT retry' --limit 10 --format json
  chronik search orders 'amount:>100' --group-by status`,
		Args: quotedQuery(cobra.RangeArgs(1, 2)),
		RunE: func(cmd *cobra.Command, args []string) error {
			if counts.given(cmd) {
				return counts.run(cmd, s, args)
			}
			query := url.Values{"topic": {args[0]}}
			if len(args) > 1 {
				query.Set("query", args[1])
			}
			if s.oldest {
				query.Set("order", "oldest")
			}
			return s.run(cmd, "/v1/search", query)
		},
	}
	s.add(cmd, 100)
	cmd.Flags().BoolVar(&s.oldest, "oldest", false, "print the oldest matching records, the oldest first")
	counts.add(cmd)
	cmd.ValidArgsFunction = s.CompleteTopicThen(cobra.ShellCompDirectiveNoFileComp)
	return cmd
}

// TraceCommand returns `chronik trace`.
func TraceCommand() *cobra.Command {
	s := &searchFlags{}
	var topics []string
	cmd := &cobra.Command{
		Use:   "trace QUERY",
		Short: "Search all topics, and print the matches in time order",
		Long: `Trace prints the matching records of all topics that you may read, the oldest
first. Topics whose names begin with __ are left out.
` + queryHelp,
		Example: `  chronik trace key=4711
  chronik trace 'header.trace-id=0af7651916cd43dd' --since 1h \
    --topic orders,payments`,
		Args: quotedQuery(cobra.ExactArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			return s.run(cmd, "/v1/trace", url.Values{"query": args, "topic": topics})
		},
	}
	s.add(cmd, 1000)
	cmd.Flags().StringSliceVar(&topics, "topic", nil, "only these `TOPICS`")
	cmd.ValidArgsFunction = cobra.NoFileCompletions
	return cmd
}

func (s *searchFlags) add(cmd *cobra.Command, limit int) {
	s.ClusterFlags = connect.AddClusterFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&s.since, "since", "", "only records since this `TIME`: 90s, 2h or 7d ago, 2026-12-24T08:00:00Z, or ms since 1970")
	f.StringVar(&s.until, "until", "", "only records before this `TIME`")
	f.IntVarP(&s.limit, "limit", "n", limit, "the maximum number of records, up to 10000; exports default to all")
	s.format.Add(cmd, "line", "line, or a format of consume: value, key-value, json, csv or a pattern")
	f.BoolVar(&s.raw, "raw", false, "print raw bytes instead of decoding with the schema")
	s.decoders.Add(cmd)
}

// printer returns the function that prints a record, with the format and the decoders of the flags.
func (s *searchFlags) printer(cmd *cobra.Command) (print func(io.Writer, output.Decoded) error, err error) {
	print = printLine
	if s.format.Name != "line" || s.format.IsExport() {
		if print, err = s.format.Printer(); err != nil {
			return nil, err
		}
	} else if !s.raw {
		s.decoders.Guess()
	}
	return s.decoders.Before(cmd, s.raw, print)
}

// prepareExport puts a page of an export in the order of the log, so that an import leaves each key
// at its latest value. Before the first page, it writes the header.
func (s *searchFlags) prepareExport(cmd *cobra.Command, found []api.FoundRecord, first, newestFirst bool) error {
	if !s.format.IsExport() {
		return nil
	}
	_, printsValues := s.format.Decodes()
	for _, r := range found {
		if r.ValueSize > 0 && printsValues {
			return fmt.Errorf("the value at %s/%d@%d is too large for a search result; export it with `chronik consume`", r.Topic, r.Partition, r.Offset)
		}
	}
	if newestFirst {
		slices.Reverse(found)
	}
	if !first {
		return nil
	}
	return s.format.Begin(cmd.OutOrStdout())
}

// complete adds the times and the limits to the parameters of a search or a count.
func (s *searchFlags) complete(cmd *cobra.Command, query url.Values) error {
	// Check here, because an overlong query may not fit into an HTTP request.
	if err := searchquery.CheckLength(query.Get("query")); err != nil {
		return exit.Usage(err)
	}
	for name, value := range map[string]string{"since": s.since, "until": s.until} {
		if value == "" {
			continue
		}
		ms, err := input.ParseTime(cmd, "--"+name, value)
		if err != nil {
			return err
		}
		query.Set(name, api.TimeText(input.Timestamp(value, ms)))
	}
	query.Set("limit", strconv.Itoa(s.limit))
	query.Set("timeout", s.nodeTimeout())
	return nil
}

// nodeTimeout returns the node's time limit, which leaves time for its response.
func (s *searchFlags) nodeTimeout() string { return (s.Timeout - s.Timeout/10).String() }

// run sends the search to the nodes, one after another until one responds, and prints the result.
func (s *searchFlags) run(cmd *cobra.Command, path string, query url.Values) error {
	if err := s.complete(cmd, query); err != nil {
		return err
	}
	print, err := s.printer(cmd)
	if err != nil {
		return err
	}
	ctx, stop := input.UntilInterrupted(cmd.Context())
	defer stop()
	// An export has all matches. It takes them in the order of the log, and so can print each page.
	whole := s.format.IsExport() && !cmd.Flags().Changed("limit")
	if whole {
		query.Set("order", "oldest")
		query.Set("limit", strconv.Itoa(exportPage))
	}
	newestFirst := path == "/v1/search" && query.Get("order") != "oldest"
	sum := newSummary()
	defer s.format.End()
	for first := true; first || whole && query.Get("cursor") != ""; first = false {
		v, err := s.page(ctx, path+"?"+query.Encode())
		if err != nil {
			return err
		}
		s.acceptUndecoded(v.Records)
		if err := s.prepareExport(cmd, v.Records, first, newestFirst); err != nil {
			return err
		}
		for i := range v.Records {
			r := s.decoded(&v.Records[i])
			r.NewestFirst = newestFirst && !s.format.IsExport()
			if err := print(output.Raw(cmd.OutOrStdout()), r); err != nil {
				return err
			}
		}
		noteCut(cmd, v.Records)
		sum.add(v)
		query.Set("cursor", v.Next)
	}
	return sum.print(cmd)
}

// exportPage is the number of records that an export asks for at a time, and the most that it may.
const exportPage = 10_000

// page returns the response to one request, for which --timeout applies.
func (s *searchFlags) page(ctx context.Context, path string) (*api.SearchView, error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout+connect.NodeTimeout)
	defer cancel()
	nodes, err := s.Find(ctx)
	if err != nil {
		return nil, err
	}
	v, err := s.askWithDecoders(ctx, nodes, path)
	if errors.Is(err, context.Canceled) {
		return nil, errors.New("interrupted before the end")
	}
	return v, err
}

// askWithDecoders is like ask, and lets the query match what the decoders print.
func (s *searchFlags) askWithDecoders(ctx context.Context, nodes []connect.Node, path string) (*api.SearchView, error) {
	choice := s.decoders.Choice()
	decoders := ""
	if choice.Key != "" {
		decoders += "&key_decoder=" + string(choice.Key)
	}
	if choice.Value != "" {
		decoders += "&value_decoder=" + string(choice.Value)
	}
	return s.ask(ctx, nodes, path+decoders)
}

func (s *searchFlags) ask(ctx context.Context, nodes []connect.Node, path string) (*api.SearchView, error) {
	v := new(api.SearchView)
	return v, s.askAny(nodes, func(n connect.Node) error { return n.Get(ctx, path, v) })
}

// askAny sends a request with the user's login to one node after another, until one answers it.
func (s *searchFlags) askAny(nodes []connect.Node, request func(connect.Node) error) error {
	if _, err := s.Login(); err != nil { // reads the password
		return exit.Usage(err)
	}
	var errs []error
	for _, n := range nodes {
		n.Patience = s.Timeout + connect.NodeTimeout
		if s.User != "" && s.Password != "" {
			if !n.Private() {
				return fmt.Errorf("%s: the password would be sent unencrypted; "+
					"configure the node with http=https://HOST:PORT (docs/reference/http.md)", n.URL())
			}
			n.User, n.Password = s.User, s.Password
		}
		err := request(n)
		if err == nil {
			return nil
		}
		if status := api.Status(err); status != 0 && status != http.StatusServiceUnavailable {
			if status == http.StatusBadRequest {
				return exit.Usage(err)
			}
			return err
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (s *searchFlags) decoded(found *api.FoundRecord) output.Decoded {
	r := output.Decoded{Record: foundRecord(found)}
	if !s.raw && found.KeyDecoded != "" {
		r.KeyJSON = []byte(found.KeyDecoded)
	}
	if !s.raw && found.ValueDecoded != "" {
		r.ValueJSON = []byte(found.ValueDecoded)
	}
	return r
}

func foundRecord(f *api.FoundRecord) *kgo.Record {
	r := &kgo.Record{Topic: f.Topic, Partition: f.Partition, Offset: int64(f.Offset),
		Timestamp: time.UnixMilli(f.Timestamp), Key: api.Bytes(f.Key, f.KeyBase64), Value: api.Bytes(f.Value, f.ValueBase64)}
	for _, h := range f.Headers {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: string(api.Bytes(h.Name, h.NameBase64)), Value: api.Bytes(h.Value, h.ValueBase64)})
	}
	return r
}

// printLine prints a record in human-readable form. Characters that control a terminal are escaped.
func printLine(w io.Writer, r output.Decoded) error {
	k, v := r.Readable()
	key := "-"
	if k != nil {
		key = escaped(k)
	}
	value := "null"
	if v != nil {
		value = escaped(v)
	}
	_, err := fmt.Fprintf(w, "%s  %s/%d@%d  %s  %s\n", r.Timestamp.Local().Format("2006-01-02 15:04:05.000"), r.Topic, r.Partition, r.Offset, key, value)
	return err
}

// escaped returns a text without control characters: strconv escapes them as in Go.
func escaped(b []byte) string {
	quoted := strconv.Quote(string(b))
	if quoted == `"`+string(b)+`"` {
		return string(b)
	}
	return strings.ReplaceAll(strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`), `\\`, `\`)
}

// noteCut names the records whose values are truncated, and reports whether there are any.
func noteCut(cmd *cobra.Command, records []api.FoundRecord) (some bool) {
	for _, r := range records {
		if r.ValueSize > 0 {
			some = true
			fault := "cut"
			if isUndecoded(&r) {
				fault = "too large to decode here"
			}
			output.Note(cmd, "the value at %s/%d@%d is %s: 'chronik consume %s/%d@%d' prints all of its %s",
				r.Topic, r.Partition, r.Offset, fault, r.Topic, r.Partition, r.Offset,
				human.Size(int64(r.ValueSize)))
		}
	}
	return some
}
