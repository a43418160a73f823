package schema

// Kind is the type of a column, with Iceberg's name.
type Kind string

// The kinds.
const (
	Boolean        Kind = "boolean"
	Int            Kind = "int"
	Long           Kind = "long"
	Float          Kind = "float"
	Double         Kind = "double"
	Decimal        Kind = "decimal"
	Date           Kind = "date"        // days since 1970
	Time           Kind = "time"        // microseconds since midnight
	Timestamp      Kind = "timestamptz" // microseconds since 1970
	LocalTimestamp Kind = "timestamp"   // the same, in an unknown time zone
	UUID           Kind = "uuid"
	String         Kind = "string"
	Binary         Kind = "binary"
	Struct         Kind = "struct"
	List           Kind = "list"
	Map            Kind = "map"
)

// PrecisionMax is the highest precision of a decimal.
const PrecisionMax = 38

// Field is a column, a field of a struct, the element of a list, or the key or value of a map.
type Field struct {
	ID        int      `json:"id,omitempty"`
	Name      string   `json:"name"`
	Source    string   `json:"source,omitempty"` // the field of values that it holds
	Stated    bool     `json:"stated,omitempty"` // its type was stated, not derived from JSON values
	Required  bool     `json:"required,omitempty"`
	Kind      Kind     `json:"kind"`
	Precision int      `json:"precision,omitempty"` // of a decimal
	Scale     int      `json:"scale,omitempty"`
	Fields    []*Field `json:"fields,omitempty"` // of a struct; a list has one, its element, and a map two
}

// Schema is a table's columns.
type Schema struct {
	ID     int
	Fields []*Field
}

// The field IDs of the struct kafka. They never change.
const (
	KafkaID = iota + 1
	PartitionID
	OffsetID
	TimestampID
	MillisID
	KeyID
	HeadersID
	headerID
	HeaderKeyID
	HeaderValueID
	ValueID
	lastOwnID = ValueID
)

// First is the schema of a new table.
func First() *Schema {
	header := &Field{ID: headerID, Name: "element", Required: true, Kind: Struct, Fields: []*Field{
		{ID: HeaderKeyID, Name: "key", Required: true, Kind: String},
		{ID: HeaderValueID, Name: "value", Kind: Binary},
	}}
	return &Schema{Fields: []*Field{{ID: KafkaID, Name: "kafka", Required: true, Kind: Struct, Fields: []*Field{
		{ID: PartitionID, Name: "partition", Required: true, Kind: Int},
		{ID: OffsetID, Name: "offset", Required: true, Kind: Long},
		{ID: TimestampID, Name: "timestamp", Kind: Timestamp},
		// only if timestamp cannot hold the time
		{ID: MillisID, Name: "timestamp_millis", Kind: Long},
		{ID: KeyID, Name: "key", Kind: Binary},
		{ID: HeadersID, Name: "headers", Kind: List, Fields: []*Field{header}},
		// only if the other columns do not hold the whole value
		{ID: ValueID, Name: "value", Kind: Binary},
	}}}}
}

// Columns returns all columns except kafka: those for the fields of values.
func (s *Schema) Columns() []*Field { return s.Fields[1:] }

// LastID returns the highest field ID.
func (s *Schema) LastID() int { return max(lastOwnID, lastID(s.Fields)) }

func lastID(fields []*Field) int {
	last := 0
	for _, f := range fields {
		last = max(last, f.ID, lastID(f.Fields))
	}
	return last
}

// Leaves returns the number of columns in a file.
func (s *Schema) Leaves() int { return leaves(s.Fields) }

func leaves(fields []*Field) int {
	n := 0
	for _, f := range fields {
		if f.Fields == nil {
			n++
		} else {
			n += leaves(f.Fields)
		}
	}
	return n
}
