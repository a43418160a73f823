package schema

import (
	"encoding/json"
	"fmt"
	"math/big"
	"strings"
	"testing"

	"chronik/internal/base/jsonscan"
)

func observe(t testing.TB, values ...string) *Shape {
	t.Helper()
	var s Shape
	for _, text := range values {
		var tree jsonscan.Tree
		if !tree.ParseString(text) {
			t.Fatalf("%s is not JSON", text)
		}
		for member := range tree.Root().Items {
			s.Field(member.Name()).Observe(member, 6)
		}
	}
	b, err := json.Marshal(&s) // as between nodes
	if err != nil {
		t.Fatal(err)
	}
	decoded := new(Shape)
	if err := json.Unmarshal(b, decoded); err != nil {
		t.Fatal(err)
	}
	return decoded
}

func describe(s *Schema) string {
	var columns []string
	for _, f := range s.Columns() {
		columns = append(columns, f.Name+" "+f.TypeName())
	}
	return strings.Join(columns, ", ")
}

func TestEvolve(t *testing.T) {
	for _, tc := range []struct{ values, want string }{
		{`{"a":1}`, "a long"},
		{`{"a":1} {"a":1.5}`, "a double"},
		{`{"a":9007199254740993} {"a":9007199254740993} {"a":1.5}`, "a long"},
		{`{"a":1} {"a":2} {"a":"x"}`, "a long"},
		{`{"a":1e400}`, "a string"},
		{`{"a":null,"b":{},"c":[],"d":[null]}`, ""},
		{`{"a":true,"b":"x","c":[1,2.5],"d":[1,"x"],"e":[[1]]}`, "a boolean, b string, c list<double>, d list<string>, e list<string>"},
		{`{"a":{"b":1,"c":{"d":[{"e":1}]}}}`, "a struct<b: long, c: struct<d: list<struct<e: long>>>>"},
		{`{"a":{"a":{"a":{"a":{"a":{"a":{"a":1}}}}}}}`, "a struct<a: struct<a: struct<a: struct<a: struct<a: string>>>>>"},
		{`{"id":1,"ID":2,"Id":3}`, "id long, ID_2 long, Id_3 long"},
		{`{"a.b":1,"a":{"b":2}}`, "a.b long, a struct<b_2: long>"},
		{`{"a":{"b":2},"A.B":1}`, "a struct<b: long>, A.B_2 long"},
		{`{"a.element":1,"a":[2]}`, "a.element long, a_2 list<long>"},
		{`{"a":[2],"A.Element":1}`, "a list<long>, A.Element_2 long"},
		{`{"a.b.element":1,"a":{"b":[2]}}`, "a.b.element long, a struct<b_2: list<long>>"},
		{`{"kafka":1,"_file":2,"":3,"a\u0000b":4}`, "kafka_2 long, _file_2 long, _ long, a_b long"},
		{`{"` + strings.Repeat("x", 201) + `":1}`, ""},
	} {
		got := First().Evolve(observe(t, strings.Fields(tc.values)...))
		if describe(got) != tc.want {
			t.Errorf("%s:\n got %s\nwant %s", tc.values, describe(got), tc.want)
		}
	}
}

func TestEvolveAgain(t *testing.T) {
	s := First().Evolve(observe(t, `{"a":1,"b":{"c":"x"},"d":[{"e":1}]}`))
	before := describe(s)
	// What an existing column does not hold goes into a column beside it; the old ones stay as they
	// are.
	s2 := s.Evolve(observe(t, `{"a":1.5}`))
	if want := "a long, b struct<c: string>, d list<struct<e: long>>, a_double double"; describe(s2) != want {
		t.Errorf("got %s, want %s", describe(s2), want)
	}
	if s3 := s2.Evolve(observe(t, `{"a":"x"}`)); !strings.HasSuffix(describe(s3), "a_double double, a_text string") {
		t.Errorf("got %s", describe(s3))
	}
	var nested Shape // as a writer reports it: only what is missing
	nested.Field("b").Field("n").Seen[LongType]++
	nested.Field("d").Elements().Field("e").Seen[TextType]++
	if got, want := describe(s.Evolve(&nested)), "a long, b struct<c: string, n: long>, d list<struct<e: long, e_text: string>>"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if describe(s) != before {
		t.Errorf("Evolve changed its receiver: %s", describe(s))
	}
	if s.Evolve(new(Shape)) != s || s.Evolve(observe(t, `{"z":{}}`)) != s {
		t.Error("a schema without new columns is another one")
	}
	ids := map[int]string{}
	var check func(fields []*Field)
	check = func(fields []*Field) {
		for _, f := range fields {
			if ids[f.ID] != "" {
				t.Errorf("columns %s and %s have the ID %d", ids[f.ID], f.Name, f.ID)
			}
			ids[f.ID] = f.Name
			check(f.Fields)
		}
	}
	check(s.Evolve(&nested).Fields)
}

// Iceberg names the parts of lists and maps, at any depth, like the fields of structs.
func TestNamesOfElements(t *testing.T) {
	for declared, want := range map[string]string{
		"a.key long, a map<string, long>":                 "a.key long, a_2 map<string, long>",
		"a.value.element long, a map<string, list<long>>": "a.value.element long, a_2 map<string, list<long>>",
		"a list<list<long>>, a.element.element long":      "a list<list<long>>, a.element.element_2 long",
	} {
		fields, err := ParseTypes(declared)
		if err != nil {
			t.Fatal(err)
		}
		if got := describe(First().Evolve(&Shape{Stated: fields})); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	s := First().Evolve(observe(t, `{"kafka.schema_id":1}`)).WithOrigin()
	if own := s.Fields[0].TypeName(); !strings.Contains(own, "schema_id_2: long") {
		t.Errorf("beside a field named kafka.schema_id: %s", own)
	}
}

func TestLimits(t *testing.T) {
	var shape Shape
	for i := range 3 * LeavesMax {
		shape.Field(fmt.Sprint("f", i)).Seen[LongType]++
	}
	s := First().Evolve(&shape)
	if s.Leaves() != LeavesMax {
		t.Errorf("the schema has %d columns, limit %d", s.Leaves(), LeavesMax)
	}
	if s.Evolve(&shape) != s {
		t.Error("a full schema changes")
	}
}

func TestReplacedColumnsLeaveRoom(t *testing.T) {
	s := First()
	for _, seen := range []int{int(LongType), int(DoubleType)} {
		var shape Shape
		for i := range LeavesMax / 3 {
			shape.Field(fmt.Sprint("f", i)).Seen[seen]++
		}
		s = s.Evolve(&shape)
	}
	s = s.BeginRewrites(Rules{}).Rewritten().Final()
	if len(s.Columns()) < LeavesMax-1 || s.Full() || s.Evolve(observe(t, `{"note":"new"}`)) == s {
		t.Errorf("a new field gets no column beside %d others", len(s.Columns()))
	}
}

func TestJSON(t *testing.T) {
	s := First().Evolve(observe(t, `{"id":1,"ID":"x","":true,"l":[{"Q\"":1.5,"q\"":[1]}],"s":{"deep":{"a":"b"}}}`))
	b, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	var back Schema
	if err := json.Unmarshal(b, &back); err != nil {
		t.Fatal(err)
	}
	again, _ := json.Marshal(&back)
	if string(again) != string(b) || describe(&back) != describe(s) {
		t.Errorf("decoded %s\nwant    %s", again, b)
	}
	if got := back.Columns()[1].Source; got != "ID" {
		t.Errorf("the second column has the values of %q", got)
	}
	if got := back.Columns()[2]; got.Source != "" || got.Name != "_" {
		t.Errorf("the column of the empty name is %+v", got)
	}
	for _, invalid := range []string{`{}`, `{"fields":[{"id":1,"name":"x","type":"variant"}]}`, `{"fields":[{"id":1,"name":"x","type":{"type":"union"}}]}`, `{"fields":[{"id":1,"name":"x","type":"decimal(39, 2)"}]}`} {
		if err := json.Unmarshal([]byte(invalid), new(Schema)); err == nil {
			t.Errorf("%s was accepted", invalid)
		}
	}
}

func TestNumbers(t *testing.T) {
	for text, exact := range map[string]bool{
		"0": true, "-0.0": true, "1": true, "0.1": true, "1.10": true, "1e3": true, "123456789012345": true, "9007199254740992": true,
		"9007199254740993": false, "0.1000000000000000055511151231257827": false, "1e400": false, "1e-400": false, "3e-324": false,
		"5e-324": true, "100000000000000000000": true, "1.7976931348623157e308": true, "12345678901234567890": false, "-1.5E+2": true,
	} {
		if _, ok := AsDouble(text); ok != exact {
			t.Errorf("AsDouble(%s) is exact: %v, want %v", text, ok, exact)
		}
	}
	for text, fits := range map[string]bool{"9223372036854775807": true, "9223372036854775808": false, "1.0": false, "1e2": false, "-5": true} {
		if _, ok := AsLong(text); ok != fits {
			t.Errorf("AsLong(%s) fits: %v, want %v", text, ok, fits)
		}
	}
}

func TestWholeNumbers(t *testing.T) {
	for text, want := range map[string]string{
		"4.0": "4 true", "-1.20e2": "-120 true", "0.0": "0 true", "4.5": "0 false", "1e-1": "0 false", "1e99999": "0 false",
		"9223372036854775807.0": "9223372036854775807 true", "1e19": "0 false",
	} {
		if got := fmt.Sprint(AsWhole(text)); got != want {
			t.Errorf("AsWhole(%s) is %s, want %s", text, got, want)
		}
	}
	for n, want := range map[int64]bool{1 << 53: true, 1<<53 + 1: false, 1 << 60: true, -1 << 63: true, 1<<63 - 1: false} {
		if _, exact := LongAsDouble(n); exact != want {
			t.Errorf("LongAsDouble(%d) is exact: %v", n, exact)
		}
	}
}

// TestAsDecimal compares with exact fractions. Exponents can have any number of digits.
func TestAsDecimal(t *testing.T) {
	for _, text := range []string{"0", "-0.0", "1", "-12.50", "100", "0.001", "1e2", "1E-2", "1.5e+1", "123456789012345678901234567890.12", "9e37", "9e38",
		"0e99999999999999999999", "1e99999999999999999999", "-0.01e99999999999999999999", "0.000001e9223372036854775807", "1e-99999999999999999999", "0.01e-9223372036854775808"} {
		for _, precision := range []int{1, 5, 38} {
			for scale := range min(precision, 8) {
				unscaled, ok := AsDecimal(text, precision, scale)
				mantissa, exponent, _ := strings.Cut(strings.ToLower(text), "e")
				if len(exponent) > 5 { // only 0 is in range
					if zero := mantissa == "0"; ok != zero {
						t.Errorf("%s as decimal(%d,%d): %x, %v", text, precision, scale, unscaled, ok)
					}
					continue
				}
				exact, _ := new(big.Rat).SetString(text)
				exact.Mul(exact, new(big.Rat).SetInt(new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(scale)), nil)))
				fits := exact.IsInt() && exact.Num().CmpAbs(new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(precision)), nil)) < 0
				if ok != fits || ok && string(unscaled) != string(TwosComplement(exact.Num())) {
					t.Errorf("%s as decimal(%d,%d): %x, %v; want %v, %v", text, precision, scale, unscaled, ok, exact, fits)
				}
			}
		}
	}
}
