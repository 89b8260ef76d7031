import { type ReactNode, useId } from "react";
import { Dialog as AriaDialog, Heading, Modal, ModalOverlay } from "react-aria-components";

interface Props {
  title: string;
  description?: ReactNode;
  onClose: () => void;
  children: ReactNode;
}

/** Is open while it is rendered. A click outside does not close it, because that would lose what was typed. */
export function Dialog({ title, description, onClose, children }: Props) {
  const descriptionId = useId();
  return (
    <ModalOverlay className="backdrop" isOpen onOpenChange={onClose}>
      <Modal className="modal">
        <AriaDialog className="dialog stack" aria-describedby={description ? descriptionId : undefined}>
          <div className="heading">
            <Heading slot="title">{title}</Heading>
            {description && <p id={descriptionId}>{description}</p>}
          </div>
          {children}
        </AriaDialog>
      </Modal>
    </ModalOverlay>
  );
}
