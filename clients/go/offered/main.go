// This program prints the public names and types of the package quoral, for clients/offered. Its argument is the file with
// the compiler's export data.
package main

import (
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"log"
	"os"
)

func main() {
	open := func(string) (io.ReadCloser, error) { return os.Open(os.Args[1]) }
	library, err := importer.ForCompiler(token.NewFileSet(), "gc", open).Import("quoral")
	if err != nil {
		log.Fatal(err)
	}
	for _, name := range library.Scope().Names() {
		if !token.IsExported(name) {
			continue
		}
		switch object := library.Scope().Lookup(name).(type) {
		case *types.TypeName:
			printType(object)
		case *types.Const:
			fmt.Println(object, "=", object.Val())
		default:
			fmt.Println(object)
		}
	}
}

func printType(name *types.TypeName) {
	if structure, ok := name.Type().Underlying().(*types.Struct); ok && !name.IsAlias() {
		fmt.Println("type", name.Type(), "struct")
		for field := range structure.Fields() {
			if field.Exported() {
				fmt.Println("type", name.Type(), field)
			}
		}
	} else {
		fmt.Println(name)
	}
	if named, ok := name.Type().(*types.Named); ok {
		for method := range named.Methods() {
			if method.Exported() {
				fmt.Println(method)
			}
		}
	}
}
