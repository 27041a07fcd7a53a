//! Each server tells all others its [`FreeSpace`], which is the free space on its disk, so that a write
//! that would not fit can be refused in advance.
//!
//! The report travels as a ping whose number has the third highest bit set, and none above. Wire
//! version 1 allows any number, and an older peer simply echoes the ping.

/// How many bytes of large writes fit on a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FreeSpace {
    /// The bytes that fit now.
    pub bytes: u64,
    /// At most this many more bytes will fit within seconds, when the space of deleted data is
    /// freed.
    pub freeing: u64,
}

#[cfg(feature = "tcp")]
impl FreeSpace {
    /// Each of the two numbers has `BITS` bits, and counts in units of `UNIT` bytes: up to 64 TiB.
    const BITS: u32 = 30;
    const UNIT: u64 = 64 << 10;
    const LARGEST: u64 = (1 << Self::BITS) - 1;
    /// The bits above the two numbers.
    const TAG: u64 = 0b0010;

    /// Encodes the free space as the number of a ping. Both values are rounded down.
    pub(crate) fn to_ping(self) -> u64 {
        let [bytes, freeing] =
            [self.bytes, self.freeing].map(|it| (it / Self::UNIT).min(Self::LARGEST));
        (Self::TAG << Self::BITS | freeing) << Self::BITS | bytes
    }

    /// Decodes the number of a ping, if the ping reports free space.
    pub(crate) fn from_ping(number: u64) -> Option<Self> {
        let [bytes, freeing] =
            [number, number >> Self::BITS].map(|it| (it & Self::LARGEST) * Self::UNIT);
        (number >> (2 * Self::BITS) == Self::TAG).then_some(Self { bytes, freeing })
    }
}

#[cfg(all(test, feature = "tcp"))]
mod tests {
    use super::*;

    #[test]
    fn free_space_is_reported_by_a_ping_that_no_other_kind_has() {
        let ping = FreeSpace { bytes: (5 << 20) + 1, freeing: u64::MAX }.to_ping();
        assert_eq!(ping, 0x2fff_ffff_c000_0050);
        assert_eq!(
            FreeSpace::from_ping(ping),
            Some(FreeSpace { bytes: 5 << 20, freeing: (64 << 40) - (64 << 10) })
        );
        // The age of a connection of 30 years, a feature level, and a busy link.
        for other in [946 * 10_u64.pow(15), 1 << 62 | 3, 1 << 63 | 1 << 61] {
            assert_eq!(FreeSpace::from_ping(other), None);
        }
    }
}
