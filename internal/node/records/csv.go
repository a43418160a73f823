package records

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/csv"
	"encoding/json"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"chronik/internal/base/record/decoder"
	"chronik/internal/node/http/api"
)

// NewTable begins a CSV file for spreadsheets, whose rows are those of [Row] and [ErrorRow].
// Without the byte-order mark, Excel would not read it as UTF-8.
func NewTable(file *bytes.Buffer) *csv.Writer {
	file.WriteString("\ufefftopic,partition,offset,timestamp,key,key_type,value,value_type,headers\n")
	return csv.NewWriter(file)
}

// ErrorRow returns the last row of an incomplete file.
func ErrorRow(why string) []string { return []string{inert("error: " + why)} }

// Row returns the cells of a record for a spreadsheet. Binary data is in base64.
func Row(r *api.Record) []string {
	at, headers := "", ""
	if r.Timestamp >= 0 {
		at = time.UnixMilli(r.Timestamp).UTC().Format("2006-01-02T15:04:05.000Z")
	}
	if len(r.Headers) > 0 {
		var text strings.Builder
		e := json.NewEncoder(&text)
		e.SetEscapeHTML(false)
		_ = e.Encode(r.Headers) // strings always encode
		headers = strings.TrimSpace(text.String())
	}
	return []string{
		inert(r.Topic), strconv.Itoa(int(r.Partition)), strconv.FormatInt(int64(r.Offset), 10), at,
		cell(r.Key, r.KeyBase64, r.KeyJSON, r.KeyInfo), typeCell(r.KeyInfo),
		cell(r.Value, r.ValueBase64, r.ValueJSON, r.ValueInfo), typeCell(r.ValueInfo),
		inert(headers),
	}
}

func typeCell(info *api.PartInfo) string {
	if info.Guessed {
		return info.Decoder + " (guessed)"
	}
	return cmp.Or(info.Decoder, info.Type)
}

func cell(text *string, encoded string, decoded []byte, info *api.PartInfo) string {
	switch {
	case info.Decoder != "":
		return inert(string(decoder.Name(info.Decoder).Append(nil, api.Bytes(text, encoded))))
	case decoded != nil:
		return inert(string(decoded))
	case text != nil && info.Type == api.TypeBinary: // a search returns any valid UTF-8 as text
		return inert(base64.StdEncoding.EncodeToString([]byte(*text)))
	case text != nil:
		return inert(*text)
	}
	return inert(encoded)
}

// inert escapes a cell so that a spreadsheet cannot run any part of it as a formula. A spreadsheet
// that splits at semicolons or tabs ignores our quotes, and starts a new cell after these
// characters and after line ends. So a;=1+1 becomes a;'=1+1. An existing apostrophe in such a place
// is doubled, so that a program can undo the escaping.
func inert(cell string) string {
	const separators = ";\t\r\n"
	var safe strings.Builder
	for rest, skipped := cell, " "; rest != ""; skipped = ` "` {
		first, _ := utf8.DecodeRuneInString(strings.TrimLeft(rest, skipped))
		if strings.ContainsRune("=+-@＝＋－＠'", first) || safe.Len() == 0 && strings.ContainsRune("\t\r\n", first) {
			safe.WriteByte('\'')
		}
		end := strings.IndexAny(rest, separators) + 1
		if end == 0 {
			end = len(rest)
		}
		safe.WriteString(rest[:end])
		rest = rest[end:]
	}
	return safe.String()
}
