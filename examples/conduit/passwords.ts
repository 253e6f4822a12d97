/** Password hashes: a random salt, a colon, and the result of scrypt. */
import { Buffer } from "node:buffer";
import { scrypt, timingSafeEqual } from "node:crypto";
import { promisify } from "node:util";

const derive = promisify<string, string, number, Buffer>(scrypt);

export async function hashPassword(
  password: string,
  salt: string = crypto.randomUUID(),
): Promise<string> {
  return `${salt}:${(await derive(password, salt, 32)).toString("hex")}`;
}

export async function isPassword(password: string, hash: string): Promise<boolean> {
  const candidate = Buffer.from(await hashPassword(password, hash.split(":")[0]));
  return candidate.length === hash.length && timingSafeEqual(candidate, Buffer.from(hash));
}
