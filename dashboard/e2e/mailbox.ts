// A mail server that keeps the links of the messages it gets.

import { once } from "node:events";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { createInterface } from "node:readline";

export interface Mailbox {
  url: string;
  links: string[];
}

/** Listens on a free port until the program ends. */
export async function startMailbox(ip: string): Promise<Mailbox> {
  const links: string[] = [];
  const server = createServer((socket) => converse(socket, links));
  await once(server.listen(0, ip).unref(), "listening");
  return { url: `smtp://${ip}:${(server.address() as AddressInfo).port}?tls=off`, links };
}

function converse(socket: Socket, links: string[]) {
  let message: string | undefined;
  socket.unref().write("220 mailbox\r\n");

  const lines = createInterface({ input: socket, crlfDelay: Infinity });
  lines.on("error", () => socket.destroy());
  lines.on("line", (line) => {
    if (message !== undefined && line !== ".") {
      // Quoted-printable breaks a long line with an equals sign.
      message += line.endsWith("=") ? line.slice(0, -1) : `${line}\n`;
    } else if (line === "DATA") {
      message = "";
      socket.write("354 go on\r\n");
    } else {
      links.push(...(message?.match(/https:\/\/\S+/) ?? []));
      message = undefined;
      socket.write(line === "QUIT" ? "221 bye\r\n" : "250 OK\r\n");
    }
  });
}
