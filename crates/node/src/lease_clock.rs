/// See [`headwater_timestamp::lease_clock_us`].
#[inline]
pub fn lease_clock_us() -> u64 {
    headwater_timestamp::lease_clock_us()
}
