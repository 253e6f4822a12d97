/**
 * Adds the standard methods that the sources use and Node.js 24 lacks. Libraries test for them too,
 * so they take the standard's options, and refuse what it refuses.
 */
import { Buffer } from "node:buffer";

interface Base64Options {
  readonly alphabet?: "base64" | "base64url";
  readonly omitPadding?: boolean;
  readonly lastChunkHandling?: "loose" | "strict" | "stop-before-partial";
}

function addMissing(target: object, methods: object): void {
  for (const [name, value] of Object.entries(methods)) {
    if (name in target) continue;
    Object.defineProperty(target, name, { value, writable: true, configurable: true });
  }
}

/** The methods of `Map` and `WeakMap`. */
export const mapMethods = {
  getOrInsert<K, V>(this: Map<K, V>, key: K, value: V): V {
    if (!this.has(key)) this.set(key, value);
    return this.get(key)!;
  },
  getOrInsertComputed<K, V>(this: Map<K, V>, key: K, compute: (key: K) => V): V {
    if (!this.has(key)) this.set(key, compute(key));
    return this.get(key)!;
  },
};

function bufferOf({ buffer, byteOffset, length }: Uint8Array): Buffer {
  return Buffer.from(buffer, byteOffset, length);
}

/** The methods of a `Uint8Array`. */
export const bytesMethods = {
  toHex(this: Uint8Array): string {
    return bufferOf(this).toString("hex");
  },
  toBase64(this: Uint8Array, { alphabet = "base64", omitPadding }: Base64Options = {}): string {
    const length = Math.ceil(this.length * 4 / 3);
    const digits = bufferOf(this).toString(alphabet).slice(0, length);
    return omitPadding ? digits : digits.padEnd(Math.ceil(length / 4) * 4, "=");
  },
};

const base64Patterns = { base64: /^([A-Za-z0-9+/]*)(={0,2})$/, base64url: /^([\w-]*)(={0,2})$/ };

/** The static methods of `Uint8Array`. They check the text, since `Buffer` skips what is invalid. */
export const bytesFactories = {
  fromHex(text: string): Uint8Array {
    if (text.length % 2 !== 0 || /[^0-9a-f]/i.test(text)) {
      throw new SyntaxError("The text is not hexadecimal");
    }
    return new Uint8Array(Buffer.from(text, "hex"));
  },
  fromBase64(text: string, options: Base64Options = {}): Uint8Array {
    const { alphabet = "base64", lastChunkHandling = "loose" } = options;
    const invalid = (): Error => new SyntaxError(`The text is not ${alphabet}`);
    const compact = text.replace(/[\t\n\f\r ]/g, "");
    const match = base64Patterns[alphabet].exec(compact);
    if (match === null) throw invalid();
    const [, digits, padding] = match;
    const lastDigits = digits.length % 4;
    const isPartial = compact.length % 4 !== 0;
    if (padding !== "" && (lastDigits < 2 || lastDigits + padding.length > 4)) throw invalid();
    if (isPartial && lastChunkHandling === "stop-before-partial") {
      return new Uint8Array(Buffer.from(digits.slice(0, -lastDigits), alphabet));
    }
    if (lastDigits === 1 || (isPartial && padding !== "")) throw invalid();
    const bytes = new Uint8Array(Buffer.from(digits, alphabet));
    const isCanonical = () => bytesMethods.toBase64.call(bytes, { alphabet }) === compact;
    if (lastChunkHandling === "strict" && !isCanonical()) throw invalid();
    return bytes;
  },
};

addMissing(Map.prototype, mapMethods);
addMissing(WeakMap.prototype, mapMethods);
addMissing(Uint8Array.prototype, bytesMethods);
addMissing(Uint8Array, bytesFactories);
