package produce

import (
	"cmp"
	"slices"
	"strings"
	"time"
	_ "time/tzdata" // for --timezone in containers without a zone database

	"github.com/spf13/cobra"

	"chronik/internal/base/lists"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/produce/rows"
	"chronik/internal/coord/schemas/serde"
)

// importFlags are the flags of the formats csv, tsv and objects.
type importFlags struct {
	keyField, valueField, timestampField string

	delimiter       string
	headerLine      int
	columns         []string
	keepApostrophes bool
	allowExpired    bool
	zone, unit      string
	notation        rows.Notation
}

var (
	fieldFlagNames = []string{"key-field", "value-field", "timestamp-field", "timestamp-unit"}
	tableFlagNames = []string{"delimiter", "header-line", "columns", "decimal", "keep-apostrophes"}
	timeUnits      = map[string]time.Duration{"s": time.Second, "ms": time.Millisecond, "us": time.Microsecond, "ns": time.Nanosecond}
)

func (p *importFlags) add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&p.keyField, "key-field", "", "take each record's key from this column or `FIELD`")
	f.StringVar(&p.valueField, "value-field", "", "take each record's value from this column or `FIELD`; by default the whole row")
	f.StringVar(&p.timestampField, "timestamp-field", "", "take each record's timestamp from this column or `FIELD`")
	f.StringVar(&p.unit, "timestamp-unit", "", "`UNIT` of timestamps that are numbers: s, ms, us or ns")
	f.StringVar(&p.notation.Dates.DateOrder, "date-order", "", "`ORDER` of dates such as 01/02/2026: dmy or mdy")
	f.StringVar(&p.zone, "timezone", "", "`ZONE` of times without one: UTC, Local, Europe/Berlin or +01:00")
	f.StringVar(&p.delimiter, "delimiter", "", "`CHARACTER` between CSV cells; detected by default")
	f.IntVar(&p.headerLine, "header-line", 0, "`NUMBER` of the line with the CSV header; detected by default")
	f.StringSliceVar(&p.columns, "columns", nil, "`NAMES` of the columns of a CSV file without a header: id,price,date")
	f.StringVar(&p.notation.Decimal, "decimal", "", "decimal `SEPARATOR` of CSV numbers, with --schema: point or comma")
	f.BoolVar(&p.keepApostrophes, "keep-apostrophes", false, "keep the ' that exports put before CSV cells such as =1+1")
	f.BoolVar(&p.allowExpired, "allow-expired", false, "import rows although most are older than the topic's retention")
}

func (p *produceFlags) readsTables() bool { return p.format == "csv" || p.format == "tsv" }

// imports reports whether the input has a record in each row or object.
func (p *produceFlags) imports() bool { return p.readsTables() || p.format == "objects" }

// checkImport validates the flags of imports.
func (p *produceFlags) checkImport(cmd *cobra.Command) error {
	if i := slices.IndexFunc(fieldFlagNames, cmd.Flags().Changed); i >= 0 && !p.imports() {
		return exit.Usagef("--%s needs --format csv, tsv or objects", fieldFlagNames[i])
	}
	if i := slices.IndexFunc(tableFlagNames, cmd.Flags().Changed); i >= 0 && !p.readsTables() {
		return exit.Usagef("--%s needs --format csv or tsv", tableFlagNames[i])
	}
	p.delimiter = strings.ReplaceAll(p.delimiter, `\t`, "\t")
	if p.format == "tsv" {
		p.delimiter = cmp.Or(p.delimiter, "\t")
	}
	switch {
	case p.imports() && (p.whole || p.keySeparator != "" || p.encoding == "binary"):
		return exit.Usagef("--format %s excludes --whole, --key-separator and --encoding binary; --key-field selects the keys", p.format)
	case p.key != "" && p.keyField != "":
		return exit.Usagef("--key and --key-field exclude each other")
	case len(p.delimiter) > 1 || strings.ContainsAny(p.delimiter, "\" \r\n"):
		return exit.Usagef(`--delimiter %q: want one ASCII character such as ';' or '\t', but no quote or space`, p.delimiter)
	case p.headerLine < 0:
		return exit.Usagef("--header-line %d: the first line is 1", p.headerLine)
	case cmd.Flags().Changed("columns"):
		if err := p.checkColumns(); err != nil {
			return err
		}
	}
	if p.schemas[serde.Value].name == "" {
		input.NoEffect(cmd, "without --schema, because cells stay strings", "decimal")
	}
	if p.format == "line" && p.schemas[serde.Key].name+p.schemas[serde.Value].name == "" {
		input.NoEffect(cmd, "on lines without --schema", "date-order", "timezone")
	}
	if p.timestampField == "" {
		input.NoEffect(cmd, "without --timestamp-field", "timestamp-unit")
	}
	return p.parseNotation()
}

func (p *importFlags) checkColumns() error {
	p.columns = lists.Map(p.columns, strings.TrimSpace)
	switch {
	case p.headerLine > 0:
		return exit.Usagef("--columns is for a file without a header, so it excludes --header-line")
	case len(p.columns) == 0 || slices.Contains(p.columns, "") || len(lists.Set(slices.Clone(p.columns))) < len(p.columns):
		return exit.Usagef("--columns: want a different name for each column, separated by commas")
	}
	return nil
}

func (p *importFlags) parseNotation() (err error) {
	n := &p.notation.Dates
	n.Unit = timeUnits[p.unit]
	switch {
	case p.unit != "" && n.Unit == 0:
		return exit.Usagef("--timestamp-unit %q: want s, ms, us or ns", p.unit)
	case !slices.Contains([]string{"", "dmy", "mdy"}, n.DateOrder):
		return exit.Usagef("--date-order %q: want dmy or mdy", n.DateOrder)
	case !slices.Contains([]string{"", "point", "comma"}, p.notation.Decimal):
		return exit.Usagef("--decimal %q: want point or comma", p.notation.Decimal)
	case p.zone == "":
		return nil
	}
	if t, err := time.ParseInLocation("Z07:00", p.zone, time.UTC); err == nil {
		n.Zone = t.Location()
		return nil
	}
	if n.Zone, err = time.LoadLocation(p.zone); err != nil {
		return exit.Usagef("--timezone %q: want UTC, Local, a name such as Europe/Berlin, or an offset such as +01:00", p.zone)
	}
	return nil
}
