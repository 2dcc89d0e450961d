import Synchronization

/// A thread-safe flag that only the first caller can claim.
final class Once: Sendable {
    private let isClaimed = Atomic<Bool>(false)

    func tryClaim() -> Bool { !isClaimed.exchange(true, ordering: .acquiringAndReleasing) }
}
