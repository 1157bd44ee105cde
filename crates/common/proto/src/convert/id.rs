//! Ids are signed in the official protocol and unsigned in internal messages. They are positive in both.

use super::WireError;
use types::{BlockId, ContainerId, FileId, WorkerId};

/// Decodes a block id of the official protocol. Fails if the id is not positive or has no container.
pub fn block(raw: i64) -> Result<BlockId, WireError> {
    BlockId::from_wire(raw).ok_or(WireError::BadNumber {
        what: "block id",
        number: raw,
        rule: "block ids are positive and begin with a container id",
    })
}

/// Decodes a file id of the official protocol. Fails if the id is not positive or has no container.
pub fn file(raw: i64) -> Result<FileId, WireError> {
    FileId::from_wire(raw).ok_or(WireError::BadNumber {
        what: "file id",
        number: raw,
        rule: "file ids are positive and begin with a container id",
    })
}

/// Decodes a block id of an internal message.
pub fn internal_block(raw: u64) -> Result<BlockId, WireError> {
    block(raw.cast_signed())
}

/// Encodes a block id for an internal message.
pub fn internal_block_to_wire(block: BlockId) -> u64 {
    block.to_wire().cast_unsigned()
}

/// Decodes a container id of an internal message.
pub fn container(raw: u64) -> Result<ContainerId, WireError> {
    if raw == 0 || raw > ContainerId::MAX.0 {
        let rule = "container ids start at 1 and fit in 39 bits";
        return Err(WireError::BadNumber { what: "container", number: raw.cast_signed(), rule });
    }
    Ok(ContainerId(raw))
}

/// Decodes a worker id of the official protocol.
pub fn worker(raw: i64) -> Result<WorkerId, WireError> {
    match u64::try_from(raw) {
        Ok(id) if id > 0 => Ok(WorkerId(id)),
        Ok(_) | Err(_) => Err(WireError::BadNumber { what: "worker id", number: raw, rule: "worker ids are positive" }),
    }
}

/// Encodes a worker id for the official protocol. Worker ids fit in 62 bits.
pub fn worker_to_wire(id: WorkerId) -> i64 {
    id.0.cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_round_trip() {
        let id = ContainerId(77).block(3).expect("a small index");
        assert_eq!(block(id.to_wire()), Ok(id));
        assert_eq!(internal_block(internal_block_to_wire(id)), Ok(id));
        assert_eq!(file(ContainerId(77).file().to_wire()), Ok(ContainerId(77).file()));
        assert_eq!(container(77), Ok(ContainerId(77)));
        assert_eq!(worker(worker_to_wire(WorkerId(9))), Ok(WorkerId(9)));
    }

    #[test]
    fn invalid_ids_are_rejected() {
        assert!(block(0).is_err() && block(-5).is_err() && block(5).is_err());
        assert!(file(0).is_err());
        assert!(internal_block(u64::MAX).is_err());
        assert!(container(0).is_err() && container(u64::MAX).is_err());
        assert!(worker(0).is_err() && worker(-1).is_err());
    }
}
