
// `database.py` appends this file to the service of docs/embedding.md.

use jangada_node::{DiskMachine, DiskResult};

/// Keeps the store in one file: the length of the checkpoint, the checkpoint, and a snapshot.
struct StoreFile(std::path::PathBuf, Store, Option<Vec<u8>>);

impl DiskMachine for StoreFile {
    const NAME: &str = "kv";
    type Command = Command;
    type Reply = usize;
    type Query = String;
    type Answer = Option<String>;
    type Record = (String, String);

    fn open(directory: &std::path::Path) -> DiskResult<Self> {
        let file = directory.join("store");
        let bytes = std::fs::read(&file).unwrap_or_default();
        let Some((length, rest)) = bytes.split_first_chunk() else {
            return Ok(Self(file, Store::default(), None));
        };
        let (checkpoint, store) = rest.split_at(usize::from_le_bytes(*length));
        Ok(Self(file, Store::restore(store).unwrap(), Some(checkpoint.to_vec())))
    }

    fn apply(&mut self, command: Command) -> DiskResult<usize> {
        Ok(self.1.apply(command))
    }

    fn query(&self, key: String) -> DiskResult<Option<String>> {
        Ok(self.1.query(key))
    }

    fn commit(&mut self, checkpoint: &[u8]) -> DiskResult {
        let new = self.0.with_extension("new");
        let store = self.1.snapshot().unwrap();
        std::fs::write(&new, [&checkpoint.len().to_le_bytes(), checkpoint, &store].concat())?;
        Ok(std::fs::rename(new, &self.0)?)
    }

    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>> {
        Ok(self.2.clone())
    }

    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<Self::Record>> + 'static> {
        Ok(self.1.0.clone().into_iter().map(Ok))
    }

    fn import(&mut self, (key, value): Self::Record) -> DiskResult {
        self.1.0.insert(key, value);
        Ok(())
    }
}
