/**
 * Serves the guest's disk to QEMU as a network block device (NBD), so that every write is tracked.
 *
 * The disk is a range of the replicated memory, and its dirty pages go into the next checkpoint.
 * QEMU drains its requests when it stops a guest, so a checkpoint never holds half a request. Only
 * the simplest form of the protocol is used: old-style negotiation and simple replies (doc/proto.md
 * in the NBD project).
 */
import { Buffer } from "node:buffer";
import { pageBytes } from "@mycnet/protocols/pages";
import type { Pipe } from "./pipe.ts";

const [greetingMagic, requestMagic, replyMagic] = [0x420281861253n, 0x25609513, 0x67446698];
const [READ, WRITE, FLUSH] = [0, 1, 3];
const [HAS_FLAGS, SEND_FLUSH, EIO] = [1, 4, 5];
const maxRequestBytes = 32 * 2 ** 20;

/** The storage behind the block device. */
export interface Disk {
  readonly bytes: Uint8Array;
  /** Called for each page of `bytes` that is written. */
  wrote(page: number): void;
  /** Called for each request. */
  accessed(): void;
  /** Makes completed writes durable. */
  flush(): Promise<void>;
}

/** Serves requests. Throws when the socket closes or a request is invalid. */
export async function serveDisk(pipe: Pipe, disk: Disk): Promise<never> {
  const greeting = Buffer.alloc(152);
  greeting.write("NBDMAGIC");
  greeting.writeBigUInt64BE(greetingMagic, 8);
  greeting.writeBigUInt64BE(BigInt(disk.bytes.length), 16);
  greeting.writeUInt32BE(HAS_FLAGS | SEND_FLUSH, 24);
  await pipe.write(greeting);
  while (true) {
    const request = await pipe.read(28);
    const command = request.readUInt16BE(6);
    const start = Number(request.readBigUInt64BE(16));
    const end = start + request.readUInt32BE(24);
    if (
      request.readUInt32BE(0) !== requestMagic || ![READ, WRITE, FLUSH].includes(command) ||
      end > Math.min(disk.bytes.length, start + maxRequestBytes)
    ) {
      throw new Error(
        `QEMU sent an invalid disk request: command ${command}, bytes ${start} to ${end}`,
      );
    }
    const reply = Buffer.alloc(16);
    reply.writeUInt32BE(replyMagic);
    request.copy(reply, 8, 8, 16);
    if (command === WRITE) {
      disk.bytes.set(await pipe.read(end - start), start);
      for (let page = Math.floor(start / pageBytes); page * pageBytes < end; page++) {
        disk.wrote(page);
      }
    } else if (command === FLUSH) await disk.flush().catch(() => reply.writeUInt32BE(EIO, 4));
    disk.accessed();
    await pipe.write(reply, disk.bytes.subarray(start, command === READ ? end : start));
  }
}
