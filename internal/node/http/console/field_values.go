package console

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"chronik/internal/base/lists"
)

// This file reads what visitors type or paste into fields.

// trimmed removes the white space around a text, including the invisible kinds that come with
// pasted text.
func trimmed(text string) string {
	return strings.TrimFunc(text, func(c rune) bool { return unicode.IsSpace(c) || c == '\u200b' || c == '\ufeff' })
}

// words splits a list whose elements have neither spaces nor punctuation, such as topics or nodes.
func words(text string) []string {
	all := strings.FieldsFunc(text, func(c rune) bool { return c == ',' || c == ';' || unicode.IsSpace(c) })
	return slices.DeleteFunc(lists.Map(all, trimmed), func(word string) bool { return word == "" })
}

var listedName = regexp.MustCompile(`\s*"(?:[^"]|"")*"\s*(?:,|$)|[^,]+`)

// names splits a list whose elements can be any text, such as groups. As in the flags of commands,
// commas separate them, and a name in double quotes is exact.
func names(text string) (all []string) {
	for _, match := range listedName.FindAllString(text, -1) {
		if name := unquoted(strings.TrimSuffix(match, ",")); name != "" {
			all = append(all, name)
		}
	}
	return all
}

// unquoted returns the name in a text that has only one.
func unquoted(text string) string {
	text = trimmed(text)
	if len(text) < 2 || text[0] != '"' || text[len(text)-1] != '"' {
		return text
	}
	return strings.ReplaceAll(text[1:len(text)-1], `""`, `"`)
}

// fieldText returns the text from which names and userNames read exactly this name.
func fieldText(name string) string {
	exact := []string{name}
	if name == "" || slices.Equal(names(name), exact) && slices.Equal(userNames(name), exact) {
		return name
	}
	return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
}

var (
	spacedPrefix = regexp.MustCompile(`((?:^|,)\s*(?:User|Role):)\s+`)
	openingQuote = regexp.MustCompile(`(?:^|,)\s*"`)
)

// userNames is like names, for users. It does not split the name of a certificate, such as
// CN=alice,OU=shop, and drops spaces after User: and Role:.
func userNames(text string) []string {
	if openingQuote.MatchString(text) {
		return names(text)
	}
	text = spacedPrefix.ReplaceAllString(text, "$1")
	if strings.Contains(text, "=") {
		return []string{trimmed(text)}
	}
	return names(text)
}

// oneName returns the name in a field that takes no list; "" if the field is empty. split is names
// or userNames.
func oneName(r *request, field string, split func(string) []string) (string, error) {
	all := split(r.param(field))
	if len(all) > 1 {
		return "", badField(field, "want one name at a time; put a name with a comma in double quotes")
	}
	return strings.Join(all, ""), nil
}

// number returns the integer in a field or a parameter; nil if the value is empty.
func number[T ~int | ~int16 | ~int32 | ~int64](r *request, name string) (*T, error) {
	text := trimmed(r.param(name))
	if text == "" {
		return nil, nil
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return nil, badField(name, "%q is not a whole number", text)
	}
	if int64(T(n)) != n {
		return nil, badField(name, "%d is out of range", n)
	}
	return new(T(n)), nil
}
