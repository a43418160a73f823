package consume

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/node/http/api"
)

// takePlace turns an argument TOPIC/PARTITION@OFFSET into flags, and returns the topics to read.
// Only that record is read, unless a flag says how far to go on.
func (p *consumeFlags) takePlace(cmd *cobra.Command, args []string) (topics []string, _ error) {
	if !strings.ContainsAny(strings.Join(args, ""), "/@") { // no topic's name has them
		return args, nil
	}
	if len(args) > 1 {
		return nil, exit.Usagef("TOPIC/PARTITION@OFFSET must be the only argument; run consume once for each record")
	}
	place, err := api.ParseRecordPlace(args[0])
	if err != nil {
		return nil, exit.Usagef("%s: %w", args[0], err)
	}
	if flags := input.Given(cmd, "from", "partition", "group", "share"); flags != "" {
		return nil, exit.Usagef("%v says where to read, so it excludes %s", place, flags)
	}
	p.partition = []int32{place.Partition}
	p.from = strconv.FormatInt(int64(place.Offset), 10)
	if input.Given(cmd, "count", "follow", "until") == "" {
		p.only = &place
		p.until = strconv.FormatUint(uint64(place.Offset)+1, 10)
	}
	return []string{place.Topic}, nil
}

// checkPrinted returns an error if the argument names one record, and that was not printed.
func (p *consumeFlags) checkPrinted(printed int64) error {
	if p.only == nil || printed > 0 {
		return nil
	}
	return fmt.Errorf("there is no record at %v: it is deleted, compacted, not committed, or a transaction marker\n"+
		"`chronik consume %s --partition %d --from %d -n 1` prints the next one",
		p.only, p.only.Topic, p.only.Partition, p.only.Offset)
}
