/** An outgoing call that yields a stream of items. */
import { decodeViews } from "@mycnet/protocols/codec";
import { isAssembled } from "@mycnet/protocols/frame";
import type { CallError } from "../../../../core/mod.ts";
import type { CallArguments, CallDependencies, CallPlan } from "./attempts.ts";
import { checkedFile } from "../file_description.ts";
import { ItemQueue } from "../items.ts";
import { decodeBody } from "../wire.ts";
import { OutgoingCall } from "./outgoing_call.ts";

/**
 * Extra credit for a file, once its reader has consumed as much. With the link's window alone, the
 * two ends of a large download mostly wait for each other.
 */
const widenedBytes = 1280 * 1024;

/** A call that returns a stream. It starts when the first item is requested. */
export class StreamCall extends OutgoingCall {
  readonly items: ItemQueue<unknown>;
  #consumedBytes = 0;

  constructor(deps: CallDependencies, plan: CallPlan, args: CallArguments, body: Uint8Array) {
    super(deps, plan, args, body);
    this.items = new ItemQueue({
      begin: () => this.begin(),
      consumed: (bytes) => this.#consumed(bytes),
      abandoned: () => this.abandon(),
    });
  }

  override item(body: Uint8Array): void {
    if (this.over) return;
    this.flowing();
    try {
      const { described } = this.args;
      // A gateway only passes a file's chunks on, so they may be views of a larger buffer.
      const item = described && isAssembled(body) ? decodeViews(body) : decodeBody(body);
      if (described === undefined || item instanceof Uint8Array) this.items.push(item, body.length);
      else {
        described(checkedFile(item));
        this.exchange?.grant(body.length);
      }
    } catch {
      this.fail("internal", "a stream item could not be decoded");
    }
  }

  protected override answered(): void {
    this.items.end();
  }

  protected override failed(error: CallError): void {
    this.items.fail(error);
  }

  #consumed(bytes: number): void {
    this.exchange?.grant(bytes);
    if (this.args.described === undefined || this.#consumedBytes >= widenedBytes) return;
    this.#consumedBytes += bytes;
    if (this.#consumedBytes >= widenedBytes) this.exchange?.widen(widenedBytes);
  }
}
