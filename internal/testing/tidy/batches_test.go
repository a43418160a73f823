package tidy

import (
	"go/ast"
	"go/types"
	"strings"
	"testing"
)

// Without the error, a batch that is cut off looks like the end of the data.
func TestErrorsOfBatchesAreKept(t *testing.T) {
	calls := func(e ast.Expr, name string) bool {
		call, ok := e.(*ast.CallExpr)
		return ok && types.ExprString(call.Fun) == name
	}
	for _, s := range sources(t) {
		if s.test || strings.HasPrefix(s.dir, "test/") || strings.HasPrefix(s.dir, "internal/testing/") {
			continue
		}
		for node := range ast.Preorder(s.file) {
			var discards bool
			switch n := node.(type) {
			case *ast.AssignStmt:
				discards = calls(n.Rhs[0], "record.Next") && types.ExprString(n.Lhs[2]) == "_"
			case *ast.RangeStmt:
				discards = calls(n.X, "record.Batches") && (n.Value == nil || types.ExprString(n.Value) == "_")
			}
			if discards {
				t.Errorf("%s: check the error; where a batch may be cut off, test for record.ErrPartial", s.fset.Position(node.Pos()))
			}
		}
	}
}
