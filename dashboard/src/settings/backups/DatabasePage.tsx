import { useParams } from "react-router";

import { useApp } from "../../app/useApp";
import { Badge } from "../../ui/Badge";
import { Section } from "../../ui/Page";
import { Loaded } from "../../ui/States";
import { Facts } from "../../ui/Table";
import { Time } from "../../ui/Time";
import { ReadOnlyUser, RotatePassword, Rotations } from "../DatabaseCredentials";
import { describeServer } from "../databases";
import { Copies } from "./Copies";
import { ItemNotFound } from "./ItemNotFound";
import { type DatabaseItem, lastGoodCopy } from "./items";
import { RestorableTimes } from "./RestorableTimes";
import { RestoreDatabase } from "./RestoreDatabase";
import { useItems } from "./useItems";

export function DatabasePage() {
  const { id } = useParams();
  const items = useItems();

  return (
    <Loaded query={items}>
      {(all) => {
        const item = all.find((other) => other.id === id);
        if (item?.kind === "database") return <DatabaseDetails key={id} database={item} />;

        return (
          <ItemNotFound title="Database not found">
            This app has no database with this id. If the database was deleted in the last seven days, you can undelete
            it under Databases.
          </ItemNotFound>
        );
      }}
    </Loaded>
  );
}

function DatabaseDetails({ database }: { database: DatabaseItem }) {
  const { id, name, attachment } = database;
  const canHaveReadOnlyUser = !useApp().is_system && attachment.provider_name !== "redis";

  return (
    <>
      <Section
        title={`Database ${name}`}
        badge={attachment.is_main && <Badge>Main</Badge>}
        actions={
          <>
            <RotatePassword attachment={attachment} label="Rotate password" />
            <RestoreDatabase attachment={attachment} label="Restore" />
          </>
        }
      >
        <Facts
          facts={{
            Server: describeServer(attachment),
            "Last good copy": <Time value={lastGoodCopy(database)?.created_at} fallback="None" />,
            ID: <code>{id}</code>,
          }}
        />
      </Section>
      <Rotations />
      {canHaveReadOnlyUser && <ReadOnlyUser attachment={attachment} />}
      <RestorableTimes id={id} />
      <Copies item={database} description="Each backup makes one copy of this database." />
    </>
  );
}
