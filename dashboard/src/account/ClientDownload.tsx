import { Tab, TabList, TabPanel, Tabs } from "react-aria-components";

import type { Client } from "../api/types";
import { CopyBlock } from "../ui/CopyBlock";

type System = Client["os"];

const SYSTEMS = {
  darwin: { name: "macOS", amd64: "Intel", arm64: "Apple silicon" },
  linux: { name: "Linux", amd64: "x86-64", arm64: "ARM64" },
  windows: { name: "Windows", amd64: "x86-64", arm64: "ARM64" },
};

function visitorSystem(): System {
  if (navigator.userAgent.includes("Windows")) return "windows";
  return navigator.userAgent.includes("Mac") ? "darwin" : "linux";
}

/** Browsers do not reliably reveal the processor, so this returns the most common one. */
function likelyArch(system: System): Client["arch"] {
  return system === "darwin" ? "arm64" : "amd64";
}

function installCommands(system: System): string {
  const commands = ["chmod +x flynn"];
  // macOS refuses to run a download that Apple has not notarised, and a new Mac lacks the folder.
  if (system === "darwin") commands.push("xattr -c flynn", "sudo mkdir -p /usr/local/bin");
  commands.push("sudo mv flynn /usr/local/bin");
  return commands.join("\n");
}

/** Offers the command-line client, for the visitor's system first. */
export function ClientDownload({ clients }: { clients: Client[] }) {
  if (clients.length === 0) return <p>This cluster has no client to download. Ask an administrator for the program.</p>;

  const rank = ({ os, arch }: Client) => (os === visitorSystem() ? 0 : 2) + (arch === likelyArch(os) ? 0 : 1);
  const sorted = clients.toSorted((a, b) => rank(a) - rank(b));
  const systems = [...new Set(sorted.map((client) => client.os))];

  return (
    <Tabs className="stack">
      <TabList className="tab-list" aria-label="Operating system">
        {systems.map((system) => (
          <Tab key={system} id={system}>
            {SYSTEMS[system].name}
          </Tab>
        ))}
      </TabList>
      {systems.map((system) => (
        <TabPanel key={system} id={system} className="stack">
          <Instructions system={system} clients={sorted.filter((client) => client.os === system)} />
        </TabPanel>
      ))}
    </Tabs>
  );
}

function Instructions({ system, clients }: { system: System; clients: Client[] }) {
  const isWindows = system === "windows";

  return (
    <>
      <div className="actions">
        {clients.map(({ arch, url }) => (
          <a key={arch} className="button" href={url} download={isWindows ? "flynn.exe" : "flynn"}>
            Download for {SYSTEMS[system][arch]}
          </a>
        ))}
      </div>
      {isWindows ? (
        <p>
          Then move <code>flynn.exe</code> to a folder in your <code>PATH</code>.
        </p>
      ) : (
        <>
          <p>Then run these commands in your downloads folder:</p>
          <CopyBlock label="Install commands" text={installCommands(system)} />
        </>
      )}
    </>
  );
}
