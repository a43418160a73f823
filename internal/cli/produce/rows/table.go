package rows

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"chronik/internal/base/human"
	"chronik/internal/node/records/export"
)

// Table reads the rows of a CSV or TSV file.
type Table struct {
	Header []string // the names of the columns; "" for one without a name
	Line   int      // the line on which the latest row starts
	Title  string   // the first line that was skipped above the header; "" for none

	MayBeTitle bool // the row below the detected header looks like a header too
	Evidence        // whether the first row is a header; empty if the caller has named its line

	// What may have cost rows, with the first line of each; 0 for none.
	MergedAt int // a cell has line breaks, and each of its lines could be a row
	EmptyAt  int // an empty row was skipped

	window
	dialect
	passed int // the lines before the window
	cells  []Cell

	// The habits of the file's writer, as the header or, without one, the first rows show them.
	quotesAll bool // every cell is quoted, so "" is just an empty cell
	padded    bool // spaces follow each delimiter
}

// NewTable returns a table of UTF-8 text with rows of at most limit bytes. Call ReadHeader first.
func NewTable(in io.Reader, limit int) *Table {
	return &Table{window: window{in: in, limit: limit}, Line: 1}
}

// Delimiter returns the character between cells.
func (t *Table) Delimiter() byte { return t.delimiter }

// ReadHeader reads the header, or returns io.EOF for an empty file. It detects the delimiter if
// that is "", and the header's line if that is 0.
func (t *Table) ReadHeader(delimiter string, line int) error {
	s, err := t.detect(delimiter, line)
	if err != nil {
		return err
	}
	i := s.header()
	t.MayBeTitle = line == 0 && (s.startsBlock(i+1) || s.looksLikeHeader(i+1))
	if i > 0 && line == 0 {
		t.Title, _, _ = strings.Cut(t.text[s.rows[0].start:], t.lineEnd)
		t.pass(s.rows[i].start)
	}
	if err := t.read(); err != nil {
		return err
	}
	if line == 0 && i < len(s.rows) {
		t.Evidence = s.weigh(i)
	}
	return t.takeNames()
}

// SetHeader is like ReadHeader, for a file that has no header.
func (t *Table) SetHeader(delimiter string, names []string) error {
	if delimiter == "" && len(names) == 1 {
		delimiter = ","
	}
	s, err := t.detect(delimiter, 0)
	if err != nil {
		return err
	}
	t.Header = names
	if len(s.rows) > 0 {
		if slices.EqualFunc(s.rows[0].cells, names, repeatsName) {
			return errors.New("the file has these names as its header: leave out --columns")
		}
		t.Evidence = s.weigh(0)
		t.learnHabits(s.rows)
	}
	return nil
}

// learnHabits takes for habits what all cells of the rows have in common.
func (t *Table) learnHabits(rows []sampleRow) {
	quotesAll, padded, spaces := true, true, false
	for _, r := range rows {
		for i, c := range r.cells {
			quotesAll = quotesAll && c.Quoted
			if i > 0 && !c.Quoted {
				spaces = strings.HasPrefix(c.Text, " ")
				padded = padded && spaces
			}
		}
	}
	t.quotesAll = quotesAll && len(t.Header) > 1
	t.padded = padded && spaces
}

// detect finds the dialect of the text that starts at a line.
func (t *Table) detect(delimiter string, line int) (*sample, error) {
	if err := t.grow(); err != nil {
		return nil, err
	}
	if strings.HasPrefix(t.text, "PK\x03\x04") {
		return nil, errors.New("this is an Excel workbook or another ZIP file: save the sheet as CSV")
	}
	t.lineEnd = lineEndOf(t.text)
	if err := t.skipTo(line); err != nil {
		return nil, err
	}
	s, err := bestSample(&t.window, t.candidates(delimiter), t.lineEnd)
	if err != nil {
		return nil, err
	}
	t.dialect = s.dialect
	return s, nil
}

// candidates returns the possible delimiters. It consumes Excel's first line, sep=;, if present.
func (t *Table) candidates(given string) string {
	all := ",;\t|"
	first, _, ended := strings.Cut(t.text, t.lineEnd)
	if named, ok := strings.CutPrefix(strings.Trim(first, `"`), "sep="); ok && ended && len(named) == 1 {
		all = named
		t.pass(len(first) + len(t.lineEnd))
	}
	if given != "" {
		return given
	}
	return all
}

func (t *Table) skipTo(line int) error {
	for t.passed+1 < line {
		if end := strings.IndexByte(t.text, t.newline()); end >= 0 && end+1 < len(t.text) {
			t.pass(end + 1)
		} else if t.atEnd() {
			return fmt.Errorf("the file ends before --header-line %d", line)
		} else if err := t.grow(); err != nil {
			return err
		}
	}
	t.Line = t.passed + 1
	return nil
}

func (t *Table) takeNames() error {
	seen := map[string]bool{}
	for _, cell := range t.cells[:extent(t.cells)] {
		name := export.Unescape(strings.TrimSpace(cell.Text))
		if seen[name] && name != "" {
			return fmt.Errorf("two columns are named %.40q: rename one; if this is not the header, set --header-line or --columns", name)
		}
		seen[name] = true
		t.Header = append(t.Header, name)
	}
	t.learnHabits([]sampleRow{{cells: t.cells[:len(t.Header)]}})
	return nil
}

// undoHabits removes the quotes and spaces that have no meaning in this file.
func (t *Table) undoHabits() {
	for i, c := range t.cells {
		if t.quotesAll && c.Text == "" {
			t.cells[i].Quoted = false
		}
		if t.padded && !c.Quoted {
			t.cells[i].Text = strings.Trim(c.Text, " ")
		}
	}
}

// Next returns a cell for each column, or io.EOF. The slice is valid until the next call.
func (t *Table) Next() ([]Cell, error) {
	if err := t.read(); err != nil {
		return nil, err
	}
	width := len(t.Header)
	switch {
	case strings.HasPrefix(t.cells[0].Text, "error: "+export.Incomplete):
		return nil, errIncomplete
	case len(t.cells) < width || extent(t.cells) > width:
		return nil, fmt.Errorf("the row has %s, but the header has %d (%.60s): correct the row, "+
			"or set --header-line, --columns or --delimiter if the header is wrong",
			human.Count(len(t.cells), "cell"), width, strings.Join(t.Header, string(t.delimiter)))
	case width > 1 && slices.EqualFunc(t.cells[:width], t.Header, repeatsName):
		return nil, errors.New("the header is repeated: delete this line, or give joined files as separate arguments")
	}
	return t.cells[:width], nil
}

func repeatsName(c Cell, name string) bool {
	return strings.TrimPrefix(c.Text, export.ByteOrderMark) == name
}

// read reads the next row that is not empty into t.cells.
func (t *Table) read() error {
	for t.text != "" || !t.atEnd() {
		t.Line = t.passed + 1
		cells, rest, err := t.row(t.cells[:0], t.text, t.atEnd())
		if err == errShort {
			if err = t.grow(); err == nil {
				continue
			}
		}
		if err != nil {
			return err
		}
		size := len(t.text) - len(rest)
		if t.MergedAt == 0 && t.spansRows(t.text[:size], cmp.Or(len(t.Header), len(cells))) {
			t.MergedAt = t.Line
		}
		t.cells = cells
		t.pass(size)
		t.undoHabits()
		if !t.isEmpty(cells) {
			return t.checkSize(size)
		}
		if t.Header != nil && len(cells) >= len(t.Header) { // unlike a blank line, it could be a row of nulls
			t.EmptyAt = cmp.Or(t.EmptyAt, t.Line)
		}
	}
	return io.EOF
}

// spansRows reports whether the text of a row has several lines that could each be a row. Suppose
// that one cell starts with a stray quote, and a cell of a later row ends with one. That is valid
// CSV, in which the rows between them are a part of one cell.
func (t *Table) spansRows(text string, width int) bool {
	text = strings.TrimRight(text, "\r\n")
	if strings.IndexByte(text, '\n') < 0 && strings.IndexByte(text, '\r') < 0 {
		return false
	}
	for line := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == '\r' || r == '\n' }) {
		if strings.Count(line, string(t.delimiter)) < width-1 {
			return false
		}
	}
	return true
}

// isEmpty reports whether a row has no data. Below the header, a quoted cell is data even if blank.
func (t *Table) isEmpty(cells []Cell) bool {
	return extent(cells) == 0 && (t.Header == nil || !slices.ContainsFunc(cells, func(c Cell) bool { return c.Quoted }))
}

func (t *Table) pass(n int) {
	t.passed += strings.Count(t.text[:n], t.lineEnd[len(t.lineEnd)-1:])
	t.text = t.text[n:]
}
