/*
 * Commits and reads at a follower in one round trip. The rules, the argument and what this model
 * leaves out are in docs/decisions/0007-one-round-trip.md. `check` runs it, and defines:
 *
 *   TERMS    elections that are won, at most 4
 *   ENTRIES  length of a log, at most 4
 *   READ     1 adds one read, which begins at any moment on any member
 *   CHANGE   1 adds member 3, a learner that may replace voter 2 through a joint membership
 *   TRAP     the rule to break, or NONE
 *
 * Network: there are no queues. What was sent in a term stays on record, and the receiver acts on
 * it at any later time, or never. So messages are lost, late, repeated and out of order.
 *
 * Disks and crashes: `term` and `disk` are the durable state. A member's unsynced tail is any part
 * of the leader's log that its disk lacks, on the leader too. Entries become durable one by one.
 * A crash needs no step: the member never syncs the rest, and a leader acts no more in its term.
 */

#define NONE               0
#define LEADER_UNSYNCED    1   /* the leader announces entries before its sync */
#define FOLLOWER_UNSYNCED  2   /* the follower commits entries before its sync */
#define EARLIER_TERM       3   /* the follower commits an entry of an earlier term */
#define NO_QUORUM          4   /* a learner gets notices */
#define STALE_MEMBERSHIP   5   /* notices go by a membership that has been replaced */
#define EXPOSED_IGNORED    6   /* the read index is the commit index */
#define ASKER_TERM_IGNORED 7   /* the asker confirms a read whatever its term */
#define NOTHING_COMMITTED  8   /* the leader serves reads before it commits an entry of its term */
#define LEARNER_CONFIRMS   9   /* any two members confirm a read */
#define WAIT_ENDS_EARLY    10  /* an entry of the leader's own term ends the reader's wait */

#define MIN(a, b) ((a) < (b) -> (a) : (b))
#define MAX(a, b) ((a) > (b) -> (a) : (b))

/* A set of members is a bit mask. The voters are 0, 1, 2 in OLD and 0, 1, 3 in NEW. */
#define MEMBERS (3 + CHANGE)
#define OLD   0
#define JOINT 1
#define NEW   2
#define ONLY(m)     (1 << (m))
#define HAS(set, m) (((set) >> (m)) & 1)
#define TWO(set)    (((set) & ((set) - 1)) != 0)
#define QUORUM(set, of) ((of == NEW || TWO((set) & 7)) && (of == OLD || TWO((set) & 11)))

/* A log has four bits for each entry: its term and the membership in force. Indexes start at 1. */
#define ENTRY(log, i)      (((log << 4) >> 4 * (i)) & 15)
#define TERM(log, i)       (ENTRY(log, i) / 3)
#define MEMBERSHIP(log, i) (ENTRY(log, i) % 3)
#define LENGTH(log)        ((log > 0) + (log > 15) + (log > 255) + (log > 4095))
#define PREFIX(log, i)     (log & ((1 << 4 * (i)) - 1))
#define EXTENDS(log, part) (PREFIX(log, LENGTH(part)) == part)
#define NEWEST(log)        MEMBERSHIP(log, LENGTH(log))
#define RECENCY(log)       (TERM(log, LENGTH(log)) * 8 + LENGTH(log))

byte term[MEMBERS];
int disk[MEMBERS];

typedef Leader {
    byte of_term;           /* 0 on a member that does not lead */
    byte commit;
    byte exposed;
    byte acked[MEMBERS]     /* the highest index that each member has sent it as durable */
}
Leader leader[MEMBERS];

typedef Messages {
    int log;                /* the leader's log, sent before the leader has synced it */
    byte notice[MEMBERS]    /* the highest "synced d" sent to each member */
}
Messages sent[TERMS + 1];
byte elected;               /* the highest term with a leader */
int applied;                /* the longest log that any member has applied and told clients of */

byte read_term;             /* of the leader that serves the read; 0 before it begins */
byte read_needs;            /* the length of `applied` when it began */
byte read_confirmed;        /* the members that confirm read_term */

byte pick;                  /* a free choice within one step; 0 between steps */
hidden int i, j, c, part, pair;

/* Each process takes the steps of member M that concern term T. */
#define M       (_pid % MEMBERS)
#define T       (_pid / MEMBERS + 1)
#define LOG     sent[T].log
#define LEADS   (leader[M].of_term == T)
#define SETTLED (NEWEST(LOG) == MEMBERSHIP(LOG, leader[M].commit))

/* Members apply the same entries, and the leaders of later terms have them. */
inline apply(index) {
    part = PREFIX(LOG, index);
    assert(EXTENDS(applied, part) || EXTENDS(part, applied));
    for (j : T + 1 .. elected) { assert(EXTENDS(sent[j].log, part)) }
    applied = MAX(applied, part);
    for (j : 0 .. MEMBERS - 1) {  /* forget the notices that can commit nothing more */
        sent[T].notice[j] = (sent[T].notice[j] > index -> sent[T].notice[j] : 0)
    }
    skip
}

/* A follower commits as soon as it may: a later commit would only weaken the assertions. */
inline commit_by_notice(follower, durable) {
    c = (TRAP == FOLLOWER_UNSYNCED -> ENTRIES : durable);
    c = MIN(c, sent[T].notice[follower]);
    if
    :: TERM(LOG, c) == T || TRAP == EARLIER_TERM -> apply(c)
    :: else
    fi
}

/* Also forgets the messages to m that it now refuses, which keeps the search small. */
inline enter_term(m) {
    for (j : 0 .. MEMBERS - 1) { leader[m].acked[j] = 0 }
    for (j : 1 .. T - 1) { sent[j].notice[m] = 0 }
    term[m] = T; leader[m].of_term = 0; leader[m].commit = 0; leader[m].exposed = 0
}

inline propose(membership) {
    LOG = LOG | ((3 * T + membership) << 4 * LENGTH(LOG))
}

/*
 * An election is one step, with no more votes than it needs. Spare votes and lost elections only
 * make members ignore messages, which they may do anyway. Symmetric first elections count once.
 */
#define GRANTS(set, m) (!HAS(set, m) || m == M || \
    (RECENCY(disk[M]) >= RECENCY(disk[m % MEMBERS]) && !QUORUM(set - ONLY(m), NEWEST(disk[M]))))
inline elect(set) {
    if
    :: HAS(set, M) && QUORUM(set, NEWEST(disk[M])) &&
       (T > 1 || (M == 0 && set == 3) || (CHANGE && set == 5)) &&
       GRANTS(set, 0) && GRANTS(set, 1) && GRANTS(set, 2) && GRANTS(set, 3) ->
        assert(EXTENDS(disk[M], applied));
        for (i : 0 .. MEMBERS - 1) { if :: HAS(set, i) -> enter_term(i) :: else fi }
        elected = T;
        leader[M].of_term = T;
        LOG = disk[M];
        /* The worst cases: a high index allows a change of members, a low one a stale read. */
        leader[M].commit = (CHANGE -> LENGTH(applied) : 0);
        /* Nothing sees an entry until it is durable somewhere, so propose them all at once. */
        do :: !CHANGE && LENGTH(LOG) < ENTRIES -> propose(OLD) :: else -> break od
    :: else
    fi
}

/* One write becomes durable: the next entry, or the removal of one that the leader lacks. */
inline sync() {
    if :: term[M] < T -> enter_term(M) :: else fi;
    if
    :: EXTENDS(LOG, disk[M]) ->
        disk[M] = PREFIX(LOG, LENGTH(disk[M]) + 1);
        for (i : 0 .. MEMBERS - 1) {
            if  /* the leader has no use for an acknowledgement of an earlier term's entry */
            :: leader[i].of_term == T && TERM(LOG, LENGTH(disk[M])) == T ->
                leader[i].acked[M] = LENGTH(disk[M])
            :: else
            fi
        }
        commit_by_notice(M, LENGTH(disk[M]))
    :: else -> disk[M] = PREFIX(disk[M], LENGTH(disk[M]) - 1)
    fi
}

#define SYNCED (TRAP == LEADER_UNSYNCED -> LENGTH(LOG) : LENGTH(disk[M]))
inline announce() {
    for (i : 0 .. MEMBERS - 1) {
        pair = ONLY(M) | ONLY(i);
        if
        :: i != M && (TRAP == STALE_MEMBERSHIP -> QUORUM(pair, OLD) :
               SETTLED && NEWEST(LOG) != JOINT &&
               (QUORUM(pair, NEWEST(LOG)) || TRAP == NO_QUORUM)) ->
            leader[M].exposed = SYNCED;
            sent[T].notice[i] = SYNCED;
            c = leader[M].acked[i];
            commit_by_notice(i, c);
            if :: term[i] > T -> sent[T].notice[i] = 0 :: else fi
        :: else
        fi
    }
    skip
}

#define HOLDS(m, c) ((m < MEMBERS && leader[M].acked[m % MEMBERS] >= c) << m)
#define HOLDERS(c)  (HOLDS(0, c) | HOLDS(1, c) | HOLDS(2, c) | HOLDS(3, c))
inline commit_at_leader(c) {
    if
    :: TERM(LOG, c) == T && QUORUM(HOLDERS(c), NEWEST(LOG)) ->
        leader[M].commit = c;
        apply(c)
    :: else
    fi
}

/* Terms only rise, so every member that could confirm the read later does so as it begins. */
inline begin_read(asker) {
    for (i : 0 .. MEMBERS - 1) {
        read_confirmed = read_confirmed |
            ((term[i] <= T || (TRAP == ASKER_TERM_IGNORED && i == asker)) << i)
    }
    read_term = T;
    read_needs = LENGTH(applied)
}

/* No state that lacks an acknowledged entry may end the reader's wait, by index or by term. */
inline answer_read() {
    if
    :: (TERM(LOG, leader[M].commit) == T || TRAP == NOTHING_COMMITTED) &&
       (QUORUM(read_confirmed, NEWEST(LOG)) || (TRAP == LEARNER_CONFIRMS && TWO(read_confirmed))) ->
        c = MAX(leader[M].commit, (TRAP == EXPOSED_IGNORED -> 0 : leader[M].exposed));
        assert(c >= read_needs);
        assert(TERM(applied, read_needs - 1) <= T - (TRAP == WAIT_ENDS_EARLY))
    :: else
    fi
}

/* A bound of the search with CHANGE: the last leader proposes one entry. */
#define HAS_ROOM (LENGTH(LOG) < ENTRIES && TERM(LOG, LENGTH(LOG)) < TERMS)

#define FOR_ANY(low, high, step) \
    pick = low; do :: pick < high -> pick++ :: break od; skip; d_step { step(pick); pick = 0 }

active [MEMBERS * TERMS] proctype member() {
end:
    do
    :: atomic { T == elected + 1 -> FOR_ANY(3, (ONLY(MEMBERS) - 2), elect) }
#if CHANGE
    :: d_step { LEADS && HAS_ROOM -> propose(NEWEST(LOG)) }
    :: d_step { LEADS && HAS_ROOM && SETTLED && NEWEST(LOG) != NEW -> propose(NEWEST(LOG) + 1) }
#endif
    :: d_step { term[M] <= T && T <= elected && disk[M] != LOG -> sync() }
    :: d_step { LEADS && SYNCED > leader[M].exposed && TERM(LOG, SYNCED) == T -> announce() }
    :: atomic {
        LEADS && leader[M].commit < LENGTH(LOG) ->
        FOR_ANY((leader[M].commit + 1), ENTRIES, commit_at_leader)
    }
#if READ
    :: atomic {
        read_term == 0 && applied != 0 && (LEADS || T > elected) ->
        FOR_ANY(0, MEMBERS - 1, begin_read)
    }
    :: d_step { read_term == T && LEADS -> answer_read() }
#endif
    od
}
