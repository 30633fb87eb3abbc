// Prints the declarations that the built package exports, for clients/offered. Each member of a class, an interface or a
// union is a fact of its own, so that an addition changes no line.
import ts from 'typescript';

const program = ts.createProgram(['dist/index.d.ts'], { types: [], noLib: true });
const checker = program.getTypeChecker();
const printer = ts.createPrinter({ removeComments: true });

/** @type {(declaration: ts.Declaration) => readonly ts.Node[]} */
function partsOf(declaration) {
  if (ts.isClassDeclaration(declaration) || ts.isInterfaceDeclaration(declaration)) {
    return [...(declaration.heritageClauses ?? []), ...declaration.members];
  }
  const isUnion = ts.isTypeAliasDeclaration(declaration) && ts.isUnionTypeNode(declaration.type);
  return isUnion ? declaration.type.types : [declaration];
}

for (const exported of checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile('dist/index.d.ts')))) {
  const symbol = exported.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
  for (const part of symbol.declarations.flatMap(partsOf)) {
    const text = printer.printNode(ts.EmitHint.Unspecified, part, part.getSourceFile()).replace(/\s+/g, ' ').trim();
    if (!/^#?private\b/.test(text)) console.log(`${exported.name}: ${text}`);
  }
}
