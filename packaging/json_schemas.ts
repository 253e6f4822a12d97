/** Translates TypeScript types into the JSON Schemas of what `JSON.stringify` makes of their values. */
import ts from "typescript";
import type { JsonSchema } from "../core/mod.ts";

const { TypeFlags } = ts;
/** `JSON.stringify` leaves out a property with such a value. */
const omittedFlags = TypeFlags.Undefined | TypeFlags.Void;
const anyFlags = TypeFlags.Any | TypeFlags.Unknown;

/** Writes schemas that refer to each other under `#/components/schemas`, as OpenAPI has it. */
export class SchemaWriter {
  /** The schemas of the named types. */
  readonly components: Record<string, JsonSchema> = {};
  readonly #checker: ts.TypeChecker;
  readonly #names = new Map<ts.Type, string>();

  constructor(checker: ts.TypeChecker) {
    this.#checker = checker;
  }

  schemaOf(type: ts.Type): JsonSchema {
    if (type.flags & anyFlags) return {};
    if (type.isUnion()) return this.anyOf(type.types);
    if (type.isStringLiteral() || type.isNumberLiteral()) return { const: type.value };
    if (type.flags & TypeFlags.BooleanLiteral) {
      return { const: type === this.#checker.getTrueType() };
    }
    if (type.flags & (TypeFlags.StringLike | TypeFlags.BigIntLike)) return { type: "string" };
    if (type.flags & TypeFlags.Number) return { type: "number" };
    if (type.flags & TypeFlags.Null) return { type: "null" };
    if (type.symbol?.name === "Date") return { type: "string", format: "date-time" };
    const isList = this.#checker.isArrayType(type) || this.#checker.isTupleType(type);
    if (isList) return this.#arrayOf(type);
    return this.#referenceTo(type) ?? this.#objectOf(type);
  }

  /** Returns the schema of a union. It leaves out `undefined`. */
  anyOf(types: readonly ts.Type[]): JsonSchema {
    const schemas = types.filter((it) => !(it.flags & omittedFlags)).map((it) => this.schemaOf(it));
    const distinct = [...new Map(schemas.map((it) => [JSON.stringify(it), it])).values()];
    const constants = distinct.filter((it) => "const" in it).map((it) => it.const);
    const others = distinct.filter((it) => !("const" in it));
    const choices = constants.length === 0 ? others : [enumOf(constants), ...others];
    return choices.length === 1 ? choices[0] : { anyOf: choices };
  }

  #arrayOf(type: ts.Type): JsonSchema {
    const item = type.getNumberIndexType()!;
    if (item.flags & TypeFlags.Never) return { type: "array", maxItems: 0 };
    const items = this.schemaOf(item);
    const hasGaps = membersOf(item).some((it) => it.flags & omittedFlags);
    return { type: "array", items: hasGaps ? { anyOf: [items, { type: "null" }] } : items };
  }

  /** Returns undefined for a type that has no name, or has type arguments. */
  #referenceTo(type: ts.Type): JsonSchema | undefined {
    const alias = type.aliasTypeArguments === undefined ? type.aliasSymbol : undefined;
    const symbol = type.isClassOrInterface() ? type.symbol : alias;
    if (symbol === undefined) return undefined;
    if (!this.#names.has(type)) this.#addComponent(type, symbol);
    return { $ref: `#/components/schemas/${this.#names.get(type)}` };
  }

  #addComponent(type: ts.Type, symbol: ts.Symbol): void {
    let name = symbol.name;
    for (let n = 2; name in this.components; n++) name = `${symbol.name}${n}`;
    // The name is taken first, since the type may contain itself.
    this.#names.set(type, name);
    this.components[name] = {};
    this.components[name] = this.#described(symbol, this.#objectOf(type));
  }

  #objectOf(type: ts.Type): JsonSchema {
    const properties: Record<string, JsonSchema> = {};
    const required: string[] = [];
    for (const property of type.getProperties()) {
      const value = this.#checker.getTypeOfSymbol(property);
      const members = membersOf(value);
      const isSent = !/^(#|__@)/.test(property.name) && value.getCallSignatures().length === 0 &&
        members.some((it) => !(it.flags & (omittedFlags | TypeFlags.Never)));
      if (!isSent) continue;
      properties[property.name] = this.#described(property, this.schemaOf(value));
      const isOptional = property.flags & ts.SymbolFlags.Optional ||
        members.some((it) => it.flags & (omittedFlags | anyFlags));
      if (!isOptional) required.push(property.name);
    }
    const rest = type.getStringIndexType() ?? type.getNumberIndexType();
    return {
      type: "object",
      ...Object.keys(properties).length > 0 && { properties },
      ...required.length > 0 && { required },
      ...rest && { additionalProperties: this.schemaOf(rest) },
    };
  }

  /** Adds the first paragraph of a symbol's doc comment. */
  #described(symbol: ts.Symbol, schema: JsonSchema): JsonSchema {
    const comment = ts.displayPartsToString(symbol.getDocumentationComment(this.#checker));
    const [paragraph] = comment.replaceAll(/\{@link\w* ([^}]+?) ?\}/g, "`$1`").split("\n\n");
    const description = paragraph.replaceAll("\n", " ");
    return description === "" ? schema : { description, ...schema };
  }
}

/** Returns the members of a union, or the type itself. */
export function membersOf(type: ts.Type): readonly ts.Type[] {
  return type.isUnion() ? type.types : [type];
}

/** The values are sorted, since the compiler orders a union by when it first saw each member. */
function enumOf(values: readonly unknown[]): JsonSchema {
  if (values.length === 1) return { const: values[0] };
  if (values.every((it) => typeof it === "boolean")) return { type: "boolean" };
  const isText = values.every((it) => typeof it === "string");
  return { ...isText && { type: "string" }, enum: values.toSorted() };
}
