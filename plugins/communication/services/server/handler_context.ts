/** The views of a served call that its handler and its middleware receive. */
import type { Priority } from "@mycnet/protocols/frame";
import type { Principal } from "@mycnet/protocols/identity";
import {
  bindMethods,
  type ByteRange,
  type CallContext,
  clientOf,
  type FileContext,
  type FileDescription,
  type Logger,
  type MiddlewareCall,
  type ParentCall,
  type SessionCall,
  type SessionCallContext,
} from "../../../../core/mod.ts";
import type { ParsedUpload } from "../items.ts";
import type { ServedMethod } from "./served_method.ts";

/** The fields of a served call that its contexts expose. */
export interface ContextSource
  extends ParentCall, FileContext, Omit<CallContext, "service" | "method"> {
  readonly method: ServedMethod;
  readonly metadata: CallContext["metadata"];
  readonly priority: Priority;
  readonly upload: ParsedUpload;
  readonly sessionCall: SessionCall | undefined;
  readonly sentInput: Uint8Array | undefined;
  readonly unparsedInput: unknown;
  readonly isAborted: boolean;
  readonly log: Logger;
  endTurn(): void;
}

/** Returns the context that a call's handler receives. */
export function contextOf(call: ContextSource): CallContext {
  if (call.sessionCall !== undefined) return new SessionContext(call);
  return call.method.uploads ? new UploadingContext(call) : new Context(call);
}

class Context implements CallContext {
  static {
    bindMethods(this);
  }

  readonly #call: ContextSource;

  constructor(call: ContextSource) {
    this.#call = call;
  }

  get service(): string {
    return this.#call.method.service.name;
  }

  get method(): string {
    return this.#call.method.name;
  }

  get caller(): Principal {
    return this.#call.caller;
  }

  get signal(): AbortSignal {
    return this.#call.signal;
  }

  get metadata(): Readonly<Record<string, string>> {
    return this.#call.metadata;
  }

  get client(): CallContext["client"] {
    return clientOf(this.metadata);
  }

  get priority(): Priority {
    return this.#call.priority;
  }

  get affinity(): string | undefined {
    return this.#call.affinity;
  }

  get fencingEpoch(): number | undefined {
    return this.#call.fencingEpoch;
  }

  get log(): Logger {
    return this.#call.log;
  }

  deadline(): number {
    return this.#call.deadline();
  }

  describeFile(file: FileDescription): ByteRange {
    if (!this.#call.method.streaming) {
      throw new TypeError("describeFile needs a method with `stream`");
    }
    return this.#call.describeFile(file);
  }
}

class UploadingContext extends Context {
  readonly upload: ParsedUpload;

  constructor(call: ContextSource) {
    super(call);
    this.upload = call.upload;
  }
}

class SessionContext extends Context implements SessionCallContext {
  readonly sessionCall: SessionCall;
  readonly sentInput: Uint8Array | undefined;
  readonly ambient: ContextSource;

  constructor(call: ContextSource) {
    super(call);
    this.sessionCall = call.sessionCall!;
    this.sentInput = call.sentInput;
    this.ambient = call;
  }

  get unparsedInput(): unknown {
    return this.ambient.unparsedInput;
  }

  get isAborted(): boolean {
    return this.ambient.isAborted;
  }

  endTurn(): void {
    this.ambient.endTurn();
  }
}

/** A served call as middleware sees it. */
export function middlewareCallOf(
  call: ContextSource,
  metadata: Record<string, string>,
  input: unknown,
): MiddlewareCall {
  const { method: { kind, name, service }, priority, affinity, fencingEpoch, caller } = call;
  return {
    side: "server",
    service: service.name,
    method: name,
    kind,
    priority,
    affinity,
    fencingEpoch,
    metadata,
    caller,
    input,
    ...(call.sessionCall && { key: call.sessionCall.key }),
    // A getter, because creating the signal also starts a deadline timer.
    get signal() {
      return call.signal;
    },
  };
}
