package protobuf

import (
	"fmt"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile/linker"
	"github.com/bufbuild/protocompile/options"
	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"chronik/internal/coord/schemas/schema"
)

const (
	filesMax = schema.ReferencesMax + 100 // the limit on a schema's files; leaves room for the built-in files
	// lookupsMax bounds the work of the linker, which looks for each name in each scope of each
	// visible file.
	lookupsMax = 32 * schema.StepsMax
)

// compiler takes files through the stages of protocompile. That library's Compiler cannot be used:
// it has no hook for the repairs of dialect.go, and its goroutines keep working after the caller
// has given up.
type compiler struct {
	set   map[string]*descriptorpb.FileDescriptorProto
	texts map[string]string // each file as source text or as a descriptor
	bare  bool              // drops custom options other than Confluent's

	implicit map[protoreflect.FullName]bool // the messages that the compiler derives from maps and groups
	files    map[string]*compiled
	symbols  linker.Symbols
	lookups  int
}

type compiled struct {
	linker.File // nil while the imports are compiled

	paths     int  // the number of paths along public imports; the linker follows each, and diamonds multiply them
	unchecked bool // the file came as a descriptor, which is checked less strictly
}

func (c *compiler) file(path string) (*compiled, error) {
	if f := c.files[path]; f != nil && f.File == nil {
		return nil, fmt.Errorf("the file %q imports itself", path)
	} else if f != nil {
		return f, nil
	}
	f := &compiled{paths: 1}
	if c.files[path] = f; len(c.files) > filesMax {
		return nil, schema.Limit("the schema has more than %d files", filesMax)
	}
	if d := standard(path); d != nil {
		var err error
		f.File, err = linker.NewFileRecursive(d)
		return f, err
	}
	parsed, err := c.read(path)
	if err != nil {
		return nil, err
	}
	return f, c.link(f, parsed)
}

func (c *compiler) read(path string) (parser.Result, error) {
	text, referenced := c.texts[path]
	d := c.set[path]
	if !referenced && d == nil {
		b, err := imports.ReadFile("imports/" + path)
		if err != nil {
			return nil, fmt.Errorf("the import %q is not found among the references", path)
		}
		text = string(b)
	} else if set := descriptors(text); len(set) > 0 {
		d = set[len(set)-1]
	} else if referenced {
		d = nil
	}
	if d == nil {
		return source(path, text, c.implicit)
	}
	d.Name, d.SourceCodeInfo = &path, nil
	return parser.ResultWithoutAST(d), nil
}

func (c *compiler) link(f *compiled, parsed parser.Result) error {
	d := parsed.FileDescriptorProto()
	r := repair{bare: c.bare}
	if err := r.file(d); err != nil {
		return err
	}
	for _, path := range d.GetDependency() {
		if _, err := c.file(path); err != nil {
			return err
		}
	}
	if r.usesMeta && !c.hasMeta(d) {
		if _, err := c.file(metaFile); err != nil {
			return err
		}
		d.Dependency = append(d.Dependency, metaFile)
	}
	var imported linker.Files
	visible := 1
	for _, path := range d.GetDependency() {
		imported, visible = append(imported, c.files[path].File), visible+c.files[path].paths
	}
	for _, i := range d.GetPublicDependency() {
		if f.paths += c.files[d.GetDependency()[i]].paths; f.paths > schema.ReferencesMax {
			return schema.Limit("public imports lead to more than %d files", schema.ReferencesMax)
		}
	}
	if c.lookups += (r.names+len(imported))*visible + r.comparisons; c.lookups > lookupsMax {
		return schema.Limit("resolving the names takes more than %d steps; import fewer files, or split the schema",
			lookupsMax)
	}
	linked, err := linker.Link(parsed, imported, &c.symbols, reporter.NewHandler(nil))
	if err != nil {
		return err
	}
	if _, err := options.InterpretOptions(linked, reporter.NewHandler(nil)); err != nil {
		return err
	}
	if err := linked.ValidateOptions(reporter.NewHandler(reporter.NewReporter(unlessJSONName, nil)), &c.symbols); err != nil {
		return err
	}
	f.File, f.unchecked = linked, parsed.AST() == nil
	linked.RemoveAST()
	return checkEntries(linked.Messages())
}

// hasMeta reports whether a file imports or declares Confluent's options, or the schema has them
// under another path.
func (c *compiler) hasMeta(d *descriptorpb.FileDescriptorProto) bool {
	for path, f := range c.files {
		if path != metaFile && f.File != nil && f.FindDescriptorByName("confluent.field_meta") != nil {
			return true
		}
	}
	return slices.Contains(d.GetDependency(), metaFile) || d.GetPackage() == "confluent" && len(d.GetExtension()) > 0
}

// unlessJSONName drops the error about colliding JSON names, which jsonNames has repaired. That
// error has no type of its own, so it is recognized by its text.
func unlessJSONName(err reporter.ErrorWithPos) error {
	if _, rest, _ := strings.Cut(err.Error(), ": default JSON name "); strings.Contains(rest, " with default JSON name ") {
		return nil
	}
	return err
}
