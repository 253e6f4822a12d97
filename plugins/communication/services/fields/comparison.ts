/** Compares the fields of one method as a caller and a host declare them. */
import {
  describeMethod,
  type Failure,
  hasFields,
  type JsonSchema,
  type MethodDefinition,
  type MethodDescription,
  stateVersionOf,
} from "../../../../core/mod.ts";
import {
  type FieldPath,
  findDropped,
  findGap,
  type IsRetired,
  neverSent,
  notAlwaysSent,
  retiredIn,
  undeclared,
} from "../../../shared/fields/gaps.ts";
import { Shape } from "../../../shared/fields/shape.ts";

const parts = ["input", "uploadItem", "output", "streamItem"] as const;
type Part = (typeof parts)[number];
type SentPart = "input" | "uploadItem";

const details = Object.freeze({ reason: "incompatible_field" });
const remedy = "Deploy a definition with a higher version that has the field, and remove it only " +
  "once no caller needs it. Then list it in retiredFields.";

/** A method as a host serves it. */
export interface HostedMethod {
  readonly version: number;
  readonly method: MethodDescription;
  readonly retiredFields?: readonly string[] | undefined;
}

/** The differences between a caller's and a host's fields. */
export class FieldComparison {
  /** True if no call can lose a field, so that no value has to be read. */
  readonly isLossless: boolean;
  /** Describes a field that makes some of the caller's calls fail, if there is one. */
  readonly breakingChange: string | undefined;
  /** The method as the host describes it. */
  readonly method: MethodDescription;
  readonly #version: number;
  readonly #callers: readonly Record<Part, Shape>[];
  readonly #host: Record<Part, Shape>;
  readonly #isRetired: IsRetired;
  readonly #resultProblem: string | undefined;

  /** @param callers each description that the caller may follow. */
  constructor(callers: readonly MethodDescription[], hosted: HostedMethod) {
    const { method, retiredFields = [] } = hosted;
    const host = this.#host = shapesOf(method);
    const isRetired = this.#isRetired = retiredIn(method.name, retiredFields);
    this.method = method;
    this.#version = hosted.version;
    // A table's host converts or refuses the records of another layout.
    const isConverted = ({ stateVersion }: MethodDescription): boolean =>
      stateVersion !== undefined && stateVersion !== (method.stateVersion ?? stateVersion);
    this.#callers = callers.filter((it) => !isConverted(it)).map(shapesOf);
    let dropped: FieldPath | undefined;
    let demanded: FieldPath | undefined;
    let omitted: FieldPath | undefined;
    for (const caller of this.#callers) {
      for (const part of ["input", "uploadItem"] as const) {
        dropped ??= findGap(undeclared, caller[part], host[part], isRetired);
        demanded ??= findGap(neverSent, caller[part], host[part], () => false);
      }
      for (const part of ["output", "streamItem"] as const) {
        omitted ??= findGap(notAlwaysSent, host[part], caller[part], isRetired);
      }
    }
    this.#resultProblem = omitted && `may omit the required result field ${quoted(omitted)}`;
    this.isLossless = dropped === undefined && omitted === undefined;
    this.breakingChange = (dropped && lacksInput(dropped)) ?? this.#resultProblem ??
      (demanded && `requires the new input field ${quoted(demanded)}`);
  }

  /** Returns why the host must not get a call with this input or uploaded item, if it must not. */
  refusal(value: unknown, part: SentPart = "input"): Failure | undefined {
    const senders = this.#callers.map((it) => it[part]);
    const dropped = findDropped(value, senders, [this.#host[part]], this.#isRetired);
    const problem = dropped ? lacksInput(dropped) : this.#resultProblem;
    if (problem === undefined) return undefined;
    const message = `the host's version ${this.#version} ${problem}`;
    return { code: "unavailable", message, mayHaveRun: false, details, remedy };
  }
}

const ofDefinitions = new WeakMap<MethodDefinition, CallerFields>();

/** The fields that the caller of a method knows. */
export class CallerFields {
  /** True if they come from the caller's own definition. */
  readonly isDeclared: boolean;
  readonly #describe: () => readonly MethodDescription[];
  readonly #comparisons = new WeakMap<MethodDescription, FieldComparison>();
  #descriptions: readonly MethodDescription[] | undefined;
  #partsWithFields: readonly Part[] | undefined;

  private constructor(describe: () => readonly MethodDescription[], isDeclared: boolean) {
    this.#describe = describe;
    this.isDeclared = isDeclared;
  }

  /** For a typed client. The schemas are read at the method's first call. */
  static ofDefinition(name: string, method: MethodDefinition): CallerFields {
    const isOfTable = stateVersionOf(method) !== undefined;
    const describe = (): MethodDescription[] => [describeMethod(name, method, isOfTable)];
    return ofDefinitions.getOrInsertComputed(method, () => new CallerFields(describe, true));
  }

  /** For a call by name. Its input may be written for any served version, and no result is promised. */
  static ofServed(served: readonly MethodDescription[]): CallerFields {
    const inputsOf = (method: MethodDescription): MethodDescription => ({
      name: method.name,
      kind: method.kind,
      idempotent: method.idempotent,
      input: schemaOf(method, "input"),
      uploadItem: schemaOf(method, "uploadItem"),
    });
    return new CallerFields(() => [...new Set(served)].map(inputsOf), false);
  }

  /** True if the method has no field to lose. */
  get isEmpty(): boolean {
    return this.#parts.length === 0;
  }

  /** True if a description has all the schemas that a comparison needs. */
  isComparable(method: MethodDescription): boolean {
    return this.#parts.every((it) => schemaOf(method, it) !== undefined);
  }

  /** Compares these fields with a host's. The result is cached. */
  compare(hosted: HostedMethod): FieldComparison {
    return this.#comparisons.get(hosted.method) ??
      this.#comparisons.getOrInsert(hosted.method, new FieldComparison(this.#methods, hosted));
  }

  get #methods(): readonly MethodDescription[] {
    return this.#descriptions ??= this.#describe();
  }

  get #parts(): readonly Part[] {
    return this.#partsWithFields ??= parts.filter((part) =>
      this.#methods.some((it) => hasFields(schemaOf(it, part)))
    );
  }
}

/** A queue or a workflow declares a job's or a run's values only in `documented`. */
function schemaOf(method: MethodDescription, part: Part): JsonSchema | undefined {
  if (part === "input" && method.documented?.input !== undefined) return method.documented.input;
  return method[part] ?? method.approximate?.[part];
}

function shapesOf(method: MethodDescription): Record<Part, Shape> {
  const entries = parts.map((it) => [it, Shape.of(schemaOf(method, it))]);
  return Object.fromEntries(entries);
}

function lacksInput(path: FieldPath): string {
  return `lacks the input field ${quoted(path)}`;
}

function quoted(path: FieldPath): string {
  return JSON.stringify(path.join("."));
}
