/**
 * Gossip's cipher: synchronous AES-GCM, with the 12-byte nonce first and the 16-byte tag last.
 *
 * Deno's node:crypto has no AES-192-GCM. Keys of 24 bytes are rare, but Serf accepts them, and a
 * node that refuses a key blocks its rotation. They use @noble/ciphers, which is loaded on demand
 * because it would slow every node's start.
 */
import { createCipheriv, createDecipheriv } from "node:crypto";
import { joinBytes } from "@mycnet/protocols/bytes";
import type { GossipCipher } from "@mycnet/protocols/swim";
import { lazyModule } from "../../../shared/node/lazy_module.ts";

const nonceBytes = 12;
const tagBytes = 16;

const loadNoble = lazyModule(() => import("@noble/ciphers/aes.js"));
let noble: typeof import("@noble/ciphers/aes.js") | undefined;

/**
 * Loads what the cipher needs for these keys. Until then it can neither seal nor open with a key of
 * 24 bytes, which gossip treats as a lost packet.
 */
export async function loadCipherFor(keys: readonly Uint8Array[]): Promise<void> {
  if (keys.some(isAes192)) noble ??= await loadNoble();
}

/** Creates the cipher. @param randomBytes Generates nonces, which must never repeat for a key. */
export function gcmCipher(randomBytes: (length: number) => Uint8Array): GossipCipher {
  return {
    seal(key, plain, additional) {
      const nonce = randomBytes(nonceBytes);
      if (isAes192(key)) {
        const sealed = noble?.gcm(key, nonce, additional).encrypt(plain);
        return sealed === undefined ? nonce : joinBytes([nonce, sealed]);
      }
      const cipher = createCipheriv(algorithm(key), key, nonce, { authTagLength: tagBytes });
      cipher.setAAD(additional);
      const body = cipher.update(plain);
      cipher.final();
      return joinBytes([nonce, body, cipher.getAuthTag()]);
    },
    open(key, sealed, additional) {
      if (sealed.length < nonceBytes + tagBytes) return undefined;
      const nonce = sealed.subarray(0, nonceBytes);
      const rest = sealed.subarray(nonceBytes);
      try {
        if (isAes192(key)) return noble?.gcm(key, nonce, additional).decrypt(rest);
        const decipher = createDecipheriv(algorithm(key), key, nonce, { authTagLength: tagBytes });
        decipher.setAAD(additional);
        decipher.setAuthTag(rest.subarray(-tagBytes));
        const plain = decipher.update(rest.subarray(0, -tagBytes));
        decipher.final();
        return plain;
      } catch {
        return undefined; // The tag does not verify.
      }
    },
  };
}

function isAes192(key: Uint8Array): boolean {
  return key.length === 24;
}

function algorithm(key: Uint8Array): "aes-128-gcm" | "aes-256-gcm" {
  return key.length === 16 ? "aes-128-gcm" : "aes-256-gcm";
}
