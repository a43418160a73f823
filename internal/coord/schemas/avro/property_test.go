package avro

import (
	"encoding/binary"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/twmb/avro"
	"pgregory.net/rapid"

	"chronik/internal/coord/schemas/schema"
)

func TestMain(m *testing.M) {
	_ = flag.Set("rapid.seed", "1") // the command line overrides it
	os.Exit(m.Run())
}

// generator makes a schema from choices, so that similar choices give similar schemas.
type generator struct {
	choices []int
	names   int
}

func (g *generator) choose(n int) int {
	g.choices = append(g.choices[1:], g.choices[0])
	return g.choices[0] % n
}

func (g *generator) schema(depth int, inUnion bool) string {
	scalars := []string{`'null'`, `'boolean'`, `'int'`, `'long'`, `'float'`, `'double'`, `'string'`, `'bytes'`,
		`{'type':'long','logicalType':'timestamp-micros'}`, `{'type':'int','logicalType':'date'}`,
		`{'type':'bytes','logicalType':'decimal','precision':20,'scale':3}`}
	g.names++
	name := fmt.Sprintf(`'name':'%s%d'`, []string{"T", "x.T"}[g.choose(2)], g.names)
	switch choice := g.choose(8); {
	case depth > 3 || depth > 0 && choice > 5:
		return scalars[g.choose(len(scalars))]
	case depth == 0 || choice == 0:
		var fields []string
		for i := range 1 + g.choose(3) {
			typ := g.schema(depth+1, false)
			if g.choose(3) == 0 {
				typ = `['null','int'],'default':null`
			}
			fields = append(fields, fmt.Sprintf(`{'name':'f%d','type':%s}`, i, typ))
		}
		return `{'type':'record',` + name + `,'fields':[` + strings.Join(fields, ",") + `]}`
	case choice == 1:
		return `{'type':'array','items':` + g.schema(depth+1, false) + `}`
	case choice == 2:
		return `{'type':'map','values':` + g.schema(depth+1, false) + `}`
	case choice == 3:
		return `{'type':'enum',` + name + `,'symbols':` + []string{`['A']`, `['B','A']`, `['C'],'default':'C'`}[g.choose(3)] + `}`
	case choice == 4 || inUnion:
		return fmt.Sprintf(`{'type':'fixed',%s,'size':%d}`, name, 1+g.choose(2))
	}
	return `[` + g.schema(depth+1, true) + `,` + g.schema(4, true) + `]`
}

func drawChoices(t *rapid.T) []int {
	return rapid.SliceOfN(rapid.IntRange(0, 1000), 40, 40).Draw(t, "choices")
}

func generate(t *rapid.T, choices []int) *Schema {
	text := (&generator{choices: append([]int(nil), choices...)}).schema(0, false)
	s, err := Parse(sourceOf(text))
	if err != nil && strings.Contains(err.Error(), "duplicate") {
		t.Skip("a union has a type twice")
	} else if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return s.(*Schema)
}

func appendValue(t *rapid.T, dst []byte, n *node) []byte {
	number := func(low, high int64) int64 {
		i := rapid.Int64Range(low, high).Draw(t, "number")
		dst = binary.AppendVarint(dst, i)
		return i
	}
	switch n.kind {
	case kindBoolean:
		dst = append(dst, rapid.ByteMax(1).Draw(t, "boolean"))
	case kindInt:
		number(-1<<31, 1<<31-1)
	case kindLong:
		number(-1<<63, 1<<63-1)
	case kindFloat, kindDouble, kindFixed:
		size := map[kind]int{kindFloat: 4, kindDouble: 8, kindFixed: n.size}[n.kind]
		dst = append(dst, rapid.SliceOfN(rapid.Byte(), size, size).Draw(t, "fixed")...)
	case kindBytes:
		dst = appendSized(dst, rapid.SliceOfN(rapid.Byte(), 1, 8).Draw(t, "bytes"))
	case kindString:
		dst = appendSized(dst, rapid.StringN(0, 4, -1).Draw(t, "string"))
	case kindEnum:
		number(0, int64(len(n.symbols)-1))
	case kindUnion:
		i := number(0, int64(len(n.branches)-1))
		dst = appendValue(t, dst, n.branches[i])
	case kindRecord:
		for _, f := range n.fields {
			dst = appendValue(t, dst, f.node)
		}
	case kindArray, kindMap:
		for i := 0; number(0, 1) == 1; i++ {
			if n.kind == kindMap {
				dst = appendSized(dst, fmt.Sprint(i))
			}
			dst = appendValue(t, dst, n.element)
		}
	}
	return dst
}

func TestAcceptedReadersRead(t *testing.T) {
	accepted, refused := 0, 0
	rapid.Check(t, func(t *rapid.T) {
		choices := drawChoices(t)
		writer := generate(t, choices)
		payload := appendValue(t, nil, writer.root)
		choices[rapid.IntRange(0, 15).Draw(t, "changed")] += rapid.IntRange(1, 7).Draw(t, "by")
		reader := generate(t, choices)
		problems, err := reader.Reads(writer, schema.Options{})
		resolved, unresolved := avro.Resolve(writer.library, reader.library)
		if err != nil || (len(problems) == 0) != (unresolved == nil) {
			t.Fatalf("%s after %s: %v, %v; the library: %v", reader.canonical, writer.canonical, problems, err, unresolved)
		}
		if len(problems) > 0 {
			refused++
			return
		}
		if reader.canonical != writer.canonical {
			accepted++
		}
		if rest, err := resolved.Decode(payload, new(any)); err != nil || len(rest) > 0 {
			t.Fatalf("%s does not read %q of %s: %v", reader.canonical, payload, writer.canonical, err)
		}
	})
	if accepted == 0 || refused == 0 {
		t.Errorf("%d changes were accepted, %d refused", accepted, refused)
	}
}
