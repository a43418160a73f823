package search

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

const (
	// eraseTime limits the search of an erasure without --timeout. It reads all topics.
	eraseTime = time.Hour
	// startTime is how long a node may take after the search.
	startTime = 5 * time.Minute
)

// erasing is a run of `chronik erase`.
type erasing struct {
	searchFlags
	body     api.NewErasure
	dryRun   bool
	question input.Question
}

// EraseCommand returns `chronik erase`.
func EraseCommand() *cobra.Command {
	e := &erasing{}
	cmd := &cobra.Command{
		Use:   "erase",
		Short: "Erase chosen records from all topics, backups and tables",
		Long: `Erase finds the records that have one of the keys or fields, shows them, and
asks. It then has them removed from every replica, the bucket and the tables.
This cannot be undone. All other records keep their offsets.

Selectors match exactly, and are neither stored nor logged. In a compacted
topic, a key's earlier records go too, and the key gets a tombstone.

It needs READ and DELETE on the topics. The exit code is 1 if something could
not be searched. The search may take an hour, unless you set --timeout.
"chronik erasures" shows when the erasure is complete.`,
		Example: `  chronik erase --key c42 --field customer.id=c42
  chronik erase --record signups/0@17 --dry-run`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return errors.New("erase takes no arguments; select records with --key, --field or --record")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return e.run(cmd) },
	}
	e.ClusterFlags = connect.AddClusterFlags(cmd)
	e.AddJSON(cmd)
	e.question = input.AddQuestion(cmd)
	f := cmd.Flags()
	f.Lookup("yes").Usage = "do not ask; required without a terminal"
	f.StringArrayVar(&e.body.Keys, "key", nil, "the records with this `KEY`; can be repeated")
	f.StringVar(&e.body.KeyDecoder, "key-decoder", "",
		"the `TYPE` of the keys: text, hex, uuid, or a number such as int64")
	f.StringArrayVar(&e.body.Fields, "field", nil,
		"the records with `NAME=VALUE`, such as customer.id=c42 or header.user=c42; can be repeated")
	f.StringArrayVar(&e.body.Records, "record", nil, "the record at `TOPIC/PARTITION@OFFSET`; can be repeated")
	f.StringArrayVar(&e.body.Topics, "topic", nil, "look for keys and fields only in these `TOPICS`")
	f.BoolVar(&e.dryRun, "dry-run", false, "search and check, but erase nothing")
	cmd.ValidArgsFunction = cobra.NoFileCompletions
	return cmd
}

// splitLists splits a flag's values at commas. Unlike pflag's lists, it keeps an empty value, which
// usually comes from a variable that is not set.
func splitLists(values []string) (items []string) {
	for _, list := range values {
		items = append(items, strings.Split(list, ",")...)
	}
	return items
}

func (e *erasing) check() error {
	if len(e.body.Keys)+len(e.body.Fields)+len(e.body.Records) == 0 {
		return exit.Usagef("select records with --key, --field or --record")
	}
	if slices.Contains(e.body.Topics, "") {
		return exit.Usagef("--topic is empty")
	}
	if slices.Contains(e.body.Records, "") {
		return exit.Usagef("--record is empty")
	}
	for _, text := range slices.Concat(e.body.Fields, e.body.Keys) {
		if !utf8.ValidString(text) { // JSON would replace the bytes
			return exit.Usagef("a selector is not UTF-8; write a binary key in hexadecimal, with --key-decoder hex")
		}
	}
	if !e.dryRun && !e.question.Answered() && !e.question.Due() {
		return exit.Usagef("without a terminal, erase needs --yes; --dry-run shows what it would erase")
	}
	return nil
}

func (e *erasing) run(cmd *cobra.Command) error {
	e.body.Records, e.body.Topics = splitLists(e.body.Records), splitLists(e.body.Topics)
	if err := e.check(); err != nil {
		return err
	}
	if e.dryRun || e.question.Answered() {
		plan, err := e.request(cmd, e.dryRun)
		if err != nil {
			return err
		}
		return e.report(cmd, plan, true)
	}
	for {
		e.body.Digest = ""
		plan, err := e.request(cmd, true)
		if err != nil {
			return err
		}
		if !plan.GetsReceipt {
			return e.report(cmd, plan, true)
		}
		if err := e.printPlan(cmd, cmd.ErrOrStderr(), plan); err != nil {
			return err
		}
		purpose := "erase " + human.Count(plan.Records, "record") + " for good"
		if plan.Records == 0 {
			output.Note(cmd, "%s", plan.Nothing())
			purpose = "get a receipt"
		}
		if err := e.question.Ask(purpose); err != nil {
			return err
		}
		e.body.Digest = plan.Digest
		if plan, err = e.request(cmd, false); err == nil {
			return e.report(cmd, plan, false)
		}
		if api.Status(err) != http.StatusConflict {
			return err
		}
		output.Note(cmd, "%v; searching again", err)
	}
}

// request plans the erasure and, unless dryRun is set, starts it.
func (e *erasing) request(cmd *cobra.Command, dryRun bool) (*api.ErasurePlan, error) {
	limit := eraseTime
	if cmd.Flags().Changed("timeout") {
		limit = e.Timeout
	}
	e.body.Timeout = limit.String()
	plan := new(api.ErasurePlan)
	var lost error // of a request that may have run
	err := e.findAndAsk(cmd.Context(), func(n connect.Node) error {
		n.Patience = limit + startTime
		err := n.ChangeInto(cmd.Context(), http.MethodPost, fmt.Sprint("/v1/erasures?dry_run=", dryRun), e.body, plan)
		if err != nil && api.Status(err) == 0 && !dryRun {
			lost = err
		}
		return err
	})
	if lost != nil {
		output.Note(cmd, "a node has not responded, and may have started the erasure; see `chronik erasures`")
	}
	return plan, withUpgrade(err, http.MethodPost)
}

// withUpgrade explains the refusal of a node that does not know erasures. The status stays, because
// it ends --wait.
func withUpgrade(err error, method string) error {
	if api.LacksRoute(err, method) {
		return fmt.Errorf("%w: the node runs an earlier release, which cannot erase records; "+
			"upgrade all nodes, and run `chronik cluster upgrade`", err)
	}
	return err
}

// report prints the result. It fails if something could not be searched.
func (e *erasing) report(cmd *cobra.Command, plan *api.ErasurePlan, withPlan bool) error {
	err := e.Print(cmd, plan, func(w io.Writer) error {
		if withPlan {
			if err := e.printPlan(cmd, w, plan); err != nil {
				return err
			}
		}
		out := output.Lines{W: w}
		if plan.Records == 0 && withPlan {
			out.Printf("%s", plan.Nothing())
		}
		if records := human.Count(plan.Records, "record"); plan.Receipt != nil {
			out.Printf("erasure %d of %s has started; `chronik erasures %[1]d --wait` waits for its receipt",
				plan.Receipt.ID, records)
		} else if plan.Records > 0 {
			out.Printf("would erase %s", records)
		}
		return out.Err
	})
	if err == nil && len(plan.NotSearched) > 0 {
		return errors.New("not everything was searched, so records may be left")
	}
	return err
}

func (e *erasing) printPlan(cmd *cobra.Command, w io.Writer, plan *api.ErasurePlan) error {
	print, err := output.KeyDecoders(e.body.KeyDecoder).Before(cmd, false, printLine)
	if err != nil {
		return err
	}
	for _, t := range plan.Topics {
		head := t.Topic + ": " + human.Count(t.Records, "record")
		if details := t.Details(); details != "" {
			head += " (" + details + ")"
		}
		if _, err := fmt.Fprintln(w, head); err != nil {
			return err
		}
		for i := range t.Samples {
			if _, err := io.WriteString(w, "  "); err != nil {
				return err
			}
			if err := print(w, e.decoded(&t.Samples[i])); err != nil {
				return err
			}
		}
	}
	for _, gap := range plan.NotSearched {
		output.Note(cmd, "not searched: %s", gap)
	}
	noteHints(cmd, append(plan.Unmatched(), plan.Notes...))
	return nil
}
