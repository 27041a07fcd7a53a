//! These tests simulate a bank that keeps its state in a file, with the bugs that only a machine on
//! disk can have.

use jangada_machine::{DiskMachine, DiskResult, OnDisk};

use super::*;

/// An export does not say which accounts are frozen.
const EXPORTS_TOO_LITTLE: u8 = 1;
/// A deposit into a frozen account is an error of the machine, and not a refusal.
const FAILS: u8 = 2;

struct FileBank<const BUG: u8> {
    file: PathBuf,
    checkpoint: Option<Vec<u8>>,
    bank: Bank<CORRECT>,
}

impl<const BUG: u8> DiskMachine for FileBank<BUG> {
    const NAME: &str = "file-bank";
    type Command = Command;
    type Reply = Result<String, String>;
    type Query = String;
    type Answer = (Option<u64>, HashSet<String>);
    /// An account, its balance, and whether it is frozen.
    type Record = (String, u64, bool);

    fn open(directory: &Path) -> DiskResult<Self> {
        let file = directory.join("bank.json");
        let (checkpoint, bank) = if file.exists() {
            serde_json::from_slice(&fs::read(&file)?)?
        } else {
            Default::default()
        };
        Ok(Self { file, checkpoint, bank })
    }

    fn apply(&mut self, command: Command) -> DiskResult<Self::Reply> {
        match &command {
            Command::Deposit(name, _) if BUG == FAILS && self.bank.frozen.contains(name) => {
                Err("the account is frozen".into())
            }
            _ => Ok(self.bank.apply(command)),
        }
    }

    fn query(&self, name: String) -> DiskResult<Self::Answer> {
        Ok(self.bank.query(name))
    }

    fn commit(&mut self, checkpoint: &[u8]) -> DiskResult {
        self.checkpoint = Some(checkpoint.to_vec());
        Ok(fs::write(&self.file, serde_json::to_vec(&(&self.checkpoint, &self.bank))?)?)
    }

    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>> {
        Ok(self.checkpoint.clone())
    }

    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<Self::Record>> + 'static> {
        let is_frozen = |name| BUG != EXPORTS_TOO_LITTLE && self.bank.frozen.contains(name);
        let accounts = self.bank.accounts.iter();
        let records = accounts.map(|(name, balance)| (name.clone(), *balance, is_frozen(name)));
        Ok(BTreeSet::from_iter(records).into_iter().map(Ok))
    }

    fn import(&mut self, (name, balance, is_frozen): Self::Record) -> DiskResult {
        self.bank.frozen.extend(is_frozen.then(|| name.clone()));
        self.bank.accounts.insert(name, balance);
        self.bank.total += balance;
        Ok(())
    }
}

fn file_bank<const BUG: u8>() -> Simulation<OnDisk<FileBank<BUG>>> {
    let is_balanced = |state: &FileBank<BUG>| state.bank.is_balanced();
    Simulation::new(command).queries(name).invariant("no money is made", is_balanced)
}

#[test]
fn correct_machine_on_disk_passes() {
    let tally = file_bank::<CORRECT>().seeds(0..6).check().unwrap();
    assert!(tally.writes > 200 && tally.faults["crash"] > 5, "{tally:?}");
}

#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn finds_what_an_export_leaves_out() {
    let report = find_in(&file_bank::<EXPORTS_TOO_LITTLE>(), &file_bank::<CORRECT>());
    assert_has(&report, &["inconsistent", "\n    propose {\"Freeze\"", "`export` leaves out"]);
}

#[test]
fn finds_an_error_that_should_be_a_reply() {
    let report = find_in(&file_bank::<FAILS>(), &file_bank::<CORRECT>());
    assert_has(&report, &["returns an error", "the account is frozen", "refuse it in the reply"]);
}
