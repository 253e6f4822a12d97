/** Stands in for your DNS, so that the example needs no network. */
import { createSocket } from "node:dgram";
import { once } from "node:events";

const headerBytes = 12;
const typeA = 1;
/** A pointer to the question's name, type A, class IN, a TTL of 60 s, and four bytes of address. */
const loopbackRecord = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, 1];

/** Starts a name server on loopback, for which every name has the address 127.0.0.1. */
export async function nameServer(): Promise<{ address: string } & Disposable> {
  const socket = createSocket("udp4", (query, { address, port }) => {
    const nameEnd = query.indexOf(0, headerBytes) + 1;
    const question = query.subarray(headerBytes, nameEnd + 4);
    const records = query.readUint16BE(nameEnd) === typeA ? [loopbackRecord] : [];
    const header = [query[0], query[1], 0x81, 0x80, 0, 1, 0, records.length, 0, 0, 0, 0];
    socket.send(Uint8Array.from([...header, ...question, ...records.flat()]), port, address);
  });
  socket.bind(0, "127.0.0.1");
  await once(socket, "listening");
  return {
    address: `127.0.0.1:${socket.address().port}`,
    [Symbol.dispose]: () => void socket.close(),
  };
}
