import { Archive } from "lucide-react";
import { Link } from "react-router";

import { useApp } from "../../app/useApp";
import { databasePath, volumePath } from "../../shell/places";
import { capitalize } from "../../text/format";
import { Badge, Status } from "../../ui/Badge";
import { Section } from "../../ui/Page";
import { Empty, Loaded } from "../../ui/States";
import { Detailed, Table } from "../../ui/Table";
import { Time } from "../../ui/Time";
import { describeServer } from "../databases";
import { CopyStatus } from "./Copies";
import { type Item, lastGoodCopy } from "./items";
import { useItems } from "./useItems";

export function BackupsPage() {
  const items = useItems();

  return (
    <Section title="Backups" description="Choose a database or a volume to see its copies, or to restore it.">
      <Loaded query={items}>
        {(rows) => (
          <Table
            label="Databases and volumes"
            rows={rows}
            rowKey={({ id }) => id}
            empty={
              <Empty icon={Archive} title="No databases or volumes">
                When you add a database or a volume, it appears here with its copies.
              </Empty>
            }
            columns={{
              Name: (item) => <ItemLink item={item} />,
              Kind: (item) => (
                <Detailed detail={item.kind === "database" && describeServer(item.attachment)}>
                  {capitalize(item.kind)}
                </Detailed>
              ),
              "Last good copy": (item) => <Time value={lastGoodCopy(item)?.created_at} fallback="None" />,
              "Newest copy": ({ copies: [newest] }) =>
                newest ? <CopyStatus copy={newest} /> : <Status>No copy</Status>,
            }}
          />
        )}
      </Loaded>
    </Section>
  );
}

function ItemLink({ item }: { item: Item }) {
  const app = useApp();
  const path = item.kind === "database" ? databasePath(app, item.id) : volumePath(app, item.id);

  return (
    <span className="inline wrap">
      <Link to={path}>
        <strong>{item.name}</strong>
      </Link>
      {item.kind === "volume" && item.state !== "attached" && <Badge>{capitalize(item.state)}</Badge>}
    </span>
  );
}
