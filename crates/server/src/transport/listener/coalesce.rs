//! Decides when a connection delays a write by one yield, so that other responses share its system
//! call. With a single caller there are no others, and a yield only adds latency.

/// Longer writes are never delayed.
const SHORT_WRITE_BYTES: usize = 1024;
/// Yielding stops after this many short writes in a row gained nothing.
const MISSES_MAX: u32 = 8;
/// From then on, one in this many yields, to notice new load.
const PROBE_INTERVAL: u32 = 32;

/// The recent writes of one connection.
#[derive(Debug, Default)]
pub(super) struct Coalescer {
    /// The length of the write that is being delayed.
    delayed: Option<usize>,
    /// Short writes since a yield last added bytes.
    misses: u32,
}

impl Coalescer {
    /// Whether to yield before writing `bytes` bytes. Never true twice in a row.
    pub(super) fn should_yield(&mut self, bytes: usize) -> bool {
        if let Some(before) = self.delayed.take() {
            if bytes > before {
                self.misses = 0;
            }
        } else if bytes < SHORT_WRITE_BYTES {
            self.misses = self.misses.wrapping_add(1);
            if self.misses <= MISSES_MAX || self.misses.is_multiple_of(PROBE_INTERVAL) {
                self.delayed = Some(bytes);
            }
        }
        self.delayed.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the yields of 320 writes, where each yield adds `gain` bytes.
    fn yields(coalescer: &mut Coalescer, bytes: usize, gain: usize) -> usize {
        let delayed = (0..320).filter(|_| {
            let yielded = coalescer.should_yield(bytes);
            assert!(!yielded || !coalescer.should_yield(bytes + gain));
            yielded
        });
        delayed.count()
    }

    #[test]
    fn short_writes_yield_only_while_that_adds_bytes() {
        let mut coalescer = Coalescer::default();
        assert_eq!(yields(&mut coalescer, 100, 100), 320);
        assert_eq!(yields(&mut coalescer, 100, 0), 8 + 10);
        assert_eq!(yields(&mut coalescer, 100, 100), 320 - 31);
        assert_eq!(yields(&mut coalescer, SHORT_WRITE_BYTES, 100), 0);
    }
}
