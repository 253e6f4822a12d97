/**
 * Validates a disk image, which may be untrusted or written by a guest.
 *
 * Most formats can reference other files and URLs, whose contents `qemu-img` would copy into the
 * guest: the node's keys, for example. So `qemu-img` is never allowed to guess a format or to read
 * a path as a protocol. The header layout is from docs/interop/qcow2.txt in QEMU.
 */
import { Buffer } from "node:buffer";
import { resolve } from "node:path";
import { MycnetError, textOf } from "../../../../core/mod.ts";

const qcowMagic = 0x514649fb;
const [versionAt, backingFileAt, sizeAt, featuresAt, headerBytes] = [4, 8, 24, 72, 80];
const externalData = 4n;

/** A disk image that references no other file. */
export interface Image {
  /** Absolute. */
  readonly path: string;
  readonly format: "raw" | "qcow2";
  /** The virtual size of the disk. */
  readonly bytes: number;
}

/** Checks an image's header. @throws `invalid_argument`. */
export async function inspectImage(baseDir: string, named: string): Promise<Image> {
  const path = resolve(baseDir, named);
  try {
    const { isFile, size } = await Deno.stat(path);
    if (!isFile) throw new Error(`${path} is not a file`);
    if (size === 0) throw new Error(`${path} is empty`);
    if (/\.(vmdk|vdi|vhdx?|qed)$/i.test(path)) throw new Error(`${path} is neither raw nor qcow2`);
    using file = await Deno.open(path);
    const header = Buffer.alloc(headerBytes);
    await file.read(header);
    // A guest's disk is named *.raw, and the guest controls its first bytes.
    if (path.endsWith(".raw") || header.readUInt32BE() !== qcowMagic) {
      return { path, format: "raw", bytes: size };
    }
    const features = header.readUInt32BE(versionAt) > 2 ? header.readBigUInt64BE(featuresAt) : 0n;
    if (header.readBigUInt64BE(backingFileAt) !== 0n || (features & externalData) !== 0n) {
      throw new Error(`${path} references an external file, which the guest would be able to read`);
    }
    return { path, format: "qcow2", bytes: Number(header.readBigUInt64BE(sizeAt)) };
  } catch (error) {
    throw new MycnetError("invalid_argument", `image: ${textOf(error)}`, {
      remedy:
        "Specify a raw or qcow2 file on the node. To convert another image that you trust, use " +
        "`qemu-img convert -O qcow2`.",
    });
  }
}
