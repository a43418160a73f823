package config

import (
	"errors"
	"strings"
)

const userOption = "user_"

// jaas returns a key whose value is a login module in the syntax of Java's JAAS, as Kafka has it in
// server.properties.
func jaas(name, doc string) Key {
	return Key{Name: name, Type: Password, Doc: doc, set: func(c *Config, value string) error {
		users, err := parseJAAS(value)
		if err == nil {
			c.Users = users
		}
		return err
	}}
}

// parseJAAS returns the users' passwords from the options user_NAME. It ignores the options
// username and password, which Kafka uses between brokers.
func parseJAAS(value string) (Passwords, error) {
	if value == "" {
		return nil, nil
	}
	options, err := JAASOptions(value)
	if err != nil {
		return nil, err
	}
	users := Passwords{}
	for option, password := range options {
		if user, ok := strings.CutPrefix(option, userOption); ok {
			if user == "" || password == "" {
				return nil, errors.New("a user has no name or an empty password: want user_NAME=\"PASSWORD\"")
			}
			users[user] = password
		}
	}
	return users, nil
}

// JAASOptions returns the options of a login module. Its errors do not quote the value, which has
// secrets.
func JAASOptions(value string) (Passwords, error) {
	words, err := jaasWords(value)
	if err != nil {
		return nil, err
	}
	if len(words) < 3 || !words[len(words)-1].end {
		return nil, errors.New("want: MODULE required OPTION=\"VALUE\" ... ; with a semicolon at the end")
	}
	if !strings.HasSuffix(words[0].text, "LoginModule") {
		return nil, errors.New("the value does not begin with the name of a login module, such as org.apache.kafka.common.security.plain.PlainLoginModule")
	}
	options := Passwords{}
	for rest := words[2 : len(words)-1]; len(rest) > 0; {
		w := rest[0]
		rest = rest[1:]
		if w.equals < 0 && !w.end && len(rest) > 0 && rest[0].equals == 0 { // spaces on both sides of the equals sign: NAME = VALUE
			w, rest = w.with(rest[0]), rest[1:]
		}
		if w.equals > 0 && w.open && len(rest) > 0 && rest[0].equals < 0 && !rest[0].end { // a space after the equals sign: NAME= VALUE
			w, rest = w.with(rest[0]), rest[1:]
		}
		if w.equals < 0 {
			return nil, errors.New("an option has no value: want OPTION=\"VALUE\", and a semicolon only at the end")
		}
		options[w.text[:w.equals]] = w.text[w.equals+1:]
	}
	return options, nil
}

// jaasWord is a part of a login module: a name, a value, or both with an equals sign.
type jaasWord struct {
	text   string
	equals int  // index of the first equals sign outside quotes, -1 if there is none
	open   bool // the text ends with the equals sign, so the value may be in the next word
	end    bool // the word is a semicolon, which ends the module
}

// with joins two words as if there were no space between them.
func (w jaasWord) with(next jaasWord) jaasWord {
	if w.equals < 0 {
		w.equals = len(w.text) + next.equals
	}
	return jaasWord{text: w.text + next.text, equals: w.equals, open: next.open}
}

// jaasWords splits a value at spaces outside quotes, and removes quotes and backslashes.
func jaasWords(value string) ([]jaasWord, error) {
	var words []jaasWord
	var text strings.Builder
	word := jaasWord{equals: -1}
	quote, began := rune(0), false
	end := func() {
		if began {
			word.text = text.String()
			words = append(words, word)
		}
		text.Reset()
		word, began = jaasWord{equals: -1}, false
	}
	runes := []rune(value)
	for i := 0; i < len(runes); i++ {
		switch r := runes[i]; {
		case quote != 0 && r == '\\' && i+1 < len(runes):
			escaped, n := unescape(runes[i+1:])
			text.WriteRune(escaped)
			i += n
		case quote != 0 && r == quote: // a closing quote ends the word; a continued line may have no space after it
			quote = 0
			end()
		case quote != 0:
			text.WriteRune(r)
		case r == '"' || r == '\'':
			quote, began, word.open = r, true, false
		case r == ';':
			end()
			words = append(words, jaasWord{text: ";", equals: -1, end: true})
		case strings.ContainsRune(" \t\r\n", r):
			end()
		default:
			if word.open = r == '=' && word.equals < 0; word.open {
				word.equals = text.Len()
			}
			text.WriteRune(r)
			began = true
		}
	}
	end()
	if quote != 0 {
		return nil, errors.New("a quote is not closed")
	}
	return words, nil
}

// unescape returns the character for the escape sequence after a backslash, as Java reads it, and
// the number of runes that it takes: n stands for a new line, up to three octal digits for a
// character by its number, and most others for themselves.
func unescape(after []rune) (r rune, n int) {
	if i := strings.IndexRune("abfnrtv", after[0]); i >= 0 {
		return rune("\a\b\f\n\r\t\v"[i]), 1
	}
	for n < min(3, len(after)) && after[n] >= '0' && after[n] <= '7' && (n < 2 || after[0] <= '3') {
		r = r<<3 + after[n] - '0'
		n++
	}
	if n == 0 {
		return after[0], 1
	}
	return r, n
}
