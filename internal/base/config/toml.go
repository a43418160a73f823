package config

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"
)

// toml reads a TOML file. Keys contain dots, and mean the same whether they are quoted, dotted or
// nested in tables.
func (l *loading) toml(fileName string, file []byte) error {
	var table map[string]any
	if err := toml.Unmarshal(file, &table); err != nil {
		return tomlError(fileName, file, err)
	}
	lines := tomlLines(file)
	eachKey("", table, func(name string, value any) {
		at := append(lines[name], 0, 0) // 0 is unknown
		if _, ok := l.settings[name]; ok {
			l.errs = append(l.errs, fmt.Errorf("%s: %s is already set on line %d", placeOf(fileName, at[1]), name, at[0]))
			return
		}
		l.add(name, tomlValue(value), placeOf(fileName, at[0]))
	})
	return nil
}

// eachKey calls f for each key of a table and of the tables in it, sorted. An empty table is a key
// without a value.
func eachKey(prefix string, table map[string]any, f func(name string, value any)) {
	for _, key := range slices.Sorted(maps.Keys(table)) {
		if inner, ok := table[key].(map[string]any); ok && len(inner) > 0 {
			eachKey(prefix+key+".", inner, f)
		} else {
			f(prefix+key, table[key])
		}
	}
}

func tomlValue(v any) string {
	switch v := v.(type) {
	case []any:
		elements := make([]string, len(v))
		for i := range v {
			elements[i] = fmt.Sprint(v[i])
		}
		return strings.Join(elements, ",")
	case map[string]any: // an empty table
		return ""
	default:
		return fmt.Sprint(v)
	}
}

func placeOf(fileName string, line int) string {
	if line == 0 {
		return fileName
	}
	return fmt.Sprintf("%s:%d", fileName, line)
}

// tomlLines returns the lines that set each key, and under "[name]" the lines of table headers. It
// does not look into inline tables.
func tomlLines(file []byte) map[string][]int {
	lines := map[string][]int{}
	table, number := "", 0
	for line := range strings.Lines(string(file)) {
		number++
		name, _, isKey := strings.Cut(strings.TrimSpace(line), "=")
		if header, ok := strings.CutPrefix(name, "["); ok && strings.Contains(header, "]") {
			name = plainKey(header[:strings.IndexByte(header, ']')])
			table, name = name+".", "["+name+"]"
		} else if isKey && name[:min(1, len(name))] != "#" {
			name = table + plainKey(name)
		} else {
			continue
		}
		lines[name] = append(lines[name], number)
	}
	return lines
}

func plainKey(key string) string {
	parts := strings.Split(key, ".")
	for i := range parts {
		parts[i] = strings.TrimSpace(parts[i])
	}
	return strings.NewReplacer(`"`, "", "'", "").Replace(strings.Join(parts, "."))
}

// tomlError adds the position to a syntax error and, for common mistakes, the correct form.
func tomlError(fileName string, file []byte, err error) error {
	if !utf8.Valid(file) {
		row := 1
		for line := range bytes.Lines(file) {
			if !utf8.Valid(line) {
				break
			}
			row++
		}
		return fmt.Errorf("%s:%d: invalid UTF-8: save the file as UTF-8", fileName, row)
	}
	var at *toml.DecodeError
	if !errors.As(err, &at) || strings.Contains(at.Error(), " already ") {
		return keyConflict(fileName, tomlLines(file), err)
	}
	row, column := at.Position()
	hint := ""
	if lines := strings.Split(string(file), "\n"); row > 0 && row <= len(lines) {
		key, value, ok := strings.Cut(lines[row-1], "=")
		if value = strings.TrimSpace(value); ok && value != "" && !strings.ContainsAny(value, "\"'[{#") {
			hint = fmt.Sprintf(" (put text in quotes: %s = %q)", strings.TrimSpace(key), value)
		}
	}
	return fmt.Errorf("%s:%d:%d: %s%s", fileName, row, column, at.Error(), hint)
}

// keyConflict describes an error about two keys. The decoder names only one of them.
func keyConflict(fileName string, lines map[string][]int, err error) error {
	for _, name := range slices.Sorted(maps.Keys(lines)) {
		at := lines[name]
		if len(at) > 1 {
			return fmt.Errorf("%s:%d: %s is already set on line %d", fileName, at[1], name, at[0])
		}
		for i := range name {
			if outer := name[:i]; name[i] == '.' && lines[outer] != nil {
				return fmt.Errorf("%s:%d: %s conflicts with %s on line %d: put the shorter key in quotes, as in \"log.sync\" = \"commit\"",
					fileName, at[0], name, outer, lines[outer][0])
			}
		}
	}
	return fmt.Errorf("%s: %w", fileName, err)
}
