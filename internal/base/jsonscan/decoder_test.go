package jsonscan

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strings"
	"testing"
)

// sample has each kind of field that Unmarshal reads itself, and one that it does not.
type sample struct {
	Raw  json.RawMessage `json:"raw"`
	Text string          `json:"text,omitempty"`
	Kept string          `json:"-"`
	List []*struct {
		Name *string `json:"name"`
		Data []byte  `json:"data"`
	} `json:"list"`
	embedded
	Number int
}

type embedded struct {
	Flag bool `json:"flag"`
}

func (g generator) member(name, value string) string {
	switch g.IntN(30) {
	case 0:
		name = g.pick(strings.ToUpper(name), "unknown", "-", "Kept", "Number", `r\u0061w`, "embedded")
	case 1:
		value = g.value(1)
	case 2:
		value = "null"
	}
	return `"` + name + `"` + g.space() + ":" + g.space() + value
}

func (g generator) sample() string {
	element := func() string {
		return g.list("{}", func() string { return g.pick(g.member("name", g.text()), g.member("data", `"YQ=="`)) })
	}
	return g.list("{}", func() string {
		return g.pick(g.member("raw", g.value(2)), g.member("text", g.text()),
			g.member("flag", g.pick("true", "false")),
			g.member("list", g.list("[]", element)))
	})
}

func strictDecoder(in io.Reader) *json.Decoder {
	d := json.NewDecoder(in)
	d.DisallowUnknownFields()
	return d
}

func TestStructsAreFilledAsByTheLibrary(t *testing.T) {
	g := newGenerator()
	fast := 0
	const texts = 5000
	for range texts {
		text := []byte(g.damaged(g.space() + g.sample() + g.space()))
		got, want := sample{Kept: "kept"}, sample{Kept: "kept"}
		err, wantErr := Unmarshal(text, &got), strictDecoder(bytes.NewReader(text)).Decode(&want)
		if fmt.Sprint(err) != fmt.Sprint(wantErr) || !reflect.DeepEqual(got, want) {
			t.Fatalf("%q:\ngot  %+v, %v\nwant %+v, %v", text, got, err, want, wantErr)
		}
		if TryUnmarshal(text, new(sample), 3) {
			fast++
			if !json.Valid(text) {
				t.Fatalf("%q is accepted", text)
			}
		}
	}
	if fast < texts/3 {
		t.Errorf("only %d of %d texts are read without the library", fast, texts)
	}
}

func TestLongListsAreNotTried(t *testing.T) {
	var s sample
	if TryUnmarshal([]byte(`{"text":"a","list":[{},{},{}]}`), &s, 2) || !reflect.DeepEqual(s, sample{}) {
		t.Errorf("got %+v", s)
	}
}

// pieces delivers a text in reads of at most size bytes, and then an error.
type pieces struct {
	text  string
	size  int
	err   error
	ended bool // the error has been returned
}

func (p *pieces) Read(b []byte) (int, error) {
	if p.text == "" {
		p.ended = true
		return 0, p.err
	}
	n := copy(b, p.text[:min(p.size, len(p.text))])
	p.text = p.text[n:]
	return n, nil
}

type decoder interface {
	More() bool
	Token() (json.Token, error)
	InputOffset() int64
}

// transcript reads values, which may be in an array, and returns the results of all calls.
func transcript(d decoder, inArray bool, decode func(*sample) error) (results []any) {
	for tokens := inArray; ; tokens = !d.More() {
		var value any
		var err error
		if tokens {
			value, err = d.Token()
		} else {
			s := new(sample)
			err = decode(s)
			value = s
		}
		if err != nil {
			// The library quotes as much of an invalid escape as it has read.
			message, _, _ := strings.Cut(err.Error(), " sequence ")
			if inArray && (strings.HasSuffix(message, "EOF") || message == "unexpected end of JSON input") {
				message = "EOF" // which one it reports depends on whether its More was called
			}
			return append(results, message)
		}
		if tokens && value != json.Delim('[') && value != json.Delim(']') {
			return append(results, value)
		}
		results = append(results, value, d.InputOffset())
	}
}

func TestStreamsAreReadAsByTheLibrary(t *testing.T) {
	g := newGenerator()
	for range 2000 {
		text := g.list("[]", g.sample)
		if g.IntN(2) == 0 {
			text = g.sample() + g.space() + g.sample() + g.space() + g.sample()
		}
		text = g.damaged(text + g.space())
		inArray := strings.HasPrefix(text, "[")
		source := pieces{text: text, size: []int{1, 7, 600, 1 << 20}[g.IntN(4)], err: io.EOF}
		if g.IntN(4) == 0 {
			source.err = errors.New("the connection broke")
		}
		library := strictDecoder(new(source))
		want := transcript(library, inArray, func(s *sample) error { return library.Decode(s) })
		decoders := []*Decoder[sample]{NewDecoder[sample](new(source))}
		if source.err == io.EOF {
			decoders = append(decoders, NewTextDecoder[sample]([]byte(text)))
		}
		for _, d := range decoders {
			if got := transcript(d, inArray, d.Decode); !reflect.DeepEqual(got, want) {
				t.Fatalf("%q in reads of %d:\ngot  %+v\nwant %+v", text, source.size, got, want)
			}
		}
	}
}

// A person or a client may send nothing more until the answer arrives.
func TestDecoderDoesNotWaitNeedlessly(t *testing.T) {
	for text, valid := range map[string]bool{
		`{"text":"a"}`: true, `{"TEXT":"a"}`: true, `{"text":"` + strings.Repeat("a", 5000) + `"}`: true,
		`{"text": oops`: false, "{\"text\":\"a}\n": false, "{\"text\":\"a\"\n{\"text\":\"b\"}\n": false,
	} {
		source := &pieces{text: text, size: 1 << 20, err: io.EOF}
		if err := NewDecoder[sample](source).Decode(new(sample)); (err == nil) != valid || source.ended {
			t.Errorf("%.40q: %v; waited: %v", text, err, source.ended)
		}
	}
}

// BenchmarkRecords reads the body of an HTTP request. If encoding/json/v2 comes within a tenth,
// unmarshal.go and decoder.go should go.
func BenchmarkRecords(b *testing.B) {
	type record struct {
		Key   json.RawMessage `json:"key"`
		Value json.RawMessage `json:"value"`
	}
	const one = `{"key":"o-0004711","value":{"event_id":"cd613e30-d8f1-6adf-91b7-584a2265b1f5","order":"o-0004711",` +
		`"at":"2026-12-23T04:26:40.000Z","status":"paid","amount":41.27,"customer":{"id":32468,"name":"Zoë Okafor",` +
		`"country":"JP"},"items":[{"sku":"SKU-1537","qty":4}],"coupon":null,"note":"leave at the door"}}`
	body := []byte(strings.Repeat(one, 1000))
	run := func(name string, open func() func(*record) error) {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(int64(len(body)))
			for b.Loop() {
				decode, r := open(), new(record)
				for range 1000 {
					*r = record{}
					if err := decode(r); err != nil {
						b.Fatal(err)
					}
				}
			}
		})
	}
	run("jsonscan", func() func(*record) error { return NewTextDecoder[record](body).Decode })
	run("v2", func() func(*record) error {
		d := jsontext.NewDecoder(bytes.NewBuffer(body), jsontext.AllowDuplicateNames(true),
			jsontext.AllowInvalidUTF8(true), jsonv2.RejectUnknownMembers(true))
		return func(r *record) error { return jsonv2.UnmarshalDecode(d, r) }
	})
}
