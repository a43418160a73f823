package protobuf

import (
	"errors"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// standard has the files of Protobuf itself, which come with the compiler.
var standard = protocompile.WithStandardImports(protocompile.ResolverFunc(func(string) (protocompile.SearchResult, error) {
	return protocompile.SearchResult{}, protoregistry.NotFound
}))

func isStandard(path string) bool {
	_, err := standard.FindFileByPath(path)
	return err == nil
}

// checkPackages returns an error if a schema or one of its imports defines messages of
// google.protobuf: messages with the names of standard ones would be mistaken for the standard
// messages. It also checks the entries of their maps.
func checkPackages(f protoreflect.FileDescriptor, seen map[string]bool) error {
	if seen[f.Path()] || isStandard(f.Path()) {
		return nil
	}
	seen[f.Path()] = true
	if f.Package() == "google.protobuf" {
		return errors.New("the package google.protobuf is that of Protobuf's own files: choose another one")
	}
	if err := checkEntries(f.Messages()); err != nil {
		return err
	}
	for i := range f.Imports().Len() {
		if err := checkPackages(f.Imports().Get(i).FileDescriptor, seen); err != nil {
			return err
		}
	}
	return nil
}
