"""Chooses the day of each event."""

import random

from .auditor import audit
from .disasters import DISASTERS, IN_DRILL, primary_killed
from .drills import pausing_drill, shadow_drill
from .firms import firm_is_deleted, firm_moves_in
from .growth import MONTH_TWELVE
from .installation import upgrade
from .life import Event, every_life_event
from .maintenance import replace_secret, retire_keys, rotate_cas, rotate_keys, switch_over
from .restore import restore
from .reviews import review_access
from .routines import archive, backup
from .timetable import Timetable, day_number

# The events of each day.
Schedule = list[list[Event]]
YEAR_DAYS = 365
WEEKLY: list[Event] = [shadow_drill, backup, archive]
ONCE: list[Event] = [firm_moves_in, firm_is_deleted, rotate_cas, switch_over]
OTHERS: list[Event] = [
    pausing_drill,
    audit,
    every_life_event,
    review_access,
    replace_secret,
    rotate_keys,
    retire_keys,
    restore,
]
EVENTS = {event.__name__: event for event in (*WEEKLY, *ONCE, *OTHERS, *DISASTERS)}


def year(seed: int, timetable: Timetable) -> Schedule:
    dice = random.Random(seed)
    days: Schedule = [[] for _ in range(YEAR_DAYS)]

    def place(event: Event, first: int, end: int, at_weekends: bool = False) -> int:
        free = [
            day
            for day in range(first, end)
            if not days[day] and (at_weekends or timetable.is_open(day_number(day)))
        ]
        # `status` warns of a drill on a holiday.
        free = [day for day in free if not timetable.is_holiday(day_number(day))]
        if event in DISASTERS:
            # Automatic reinstatement runs at most once a day.
            free = [
                day
                for day in free
                if not set(DISASTERS) & {one for near in days[day - 2 : day + 3] for one in near}
            ]
        days[day := dice.choice(free)].append(event)
        return day

    upgraded = place(upgrade, 8, 18) + 1
    # Months six and twelve must measure the same cluster, with its retention period filled.
    place(restore, *((40, 60) if seed % 3 else (MONTH_TWELVE.stop, YEAR_DAYS - 3)))
    for month, disaster in enumerate(dice.sample(DISASTERS, 12)):
        first, end = max(upgraded, month * 30), month * 30 + 30
        place(disaster, first, end)
        place(pausing_drill, first, end, at_weekends=True)
        place(audit, first, end, at_weekends=True)
    for first in (30, 130, 230):
        rotated = place(rotate_keys, first, first + 80)
        place(retire_keys, rotated + 3, rotated + 15)
        place(replace_secret, first, first + 100)
    for event in ONCE:
        place(event, upgraded, 330)
    for event in WEEKLY:
        for day in range(dice.randrange(7), YEAR_DAYS, 7):
            days[day].insert(0, event)
    for first in (70, 155, 240, 325):
        place(review_access, first, first + 25)
    return days


def week() -> Schedule:
    return [
        [shadow_drill],
        [upgrade, every_life_event, rotate_keys],
        [firm_moves_in, review_access, audit, pausing_drill],
        [replace_secret, firm_is_deleted, primary_killed],
        [retire_keys, audit, restore],
        [shadow_drill],
        [backup, archive],
    ]


def only(names: list[str], timetable: Timetable) -> Schedule:
    """The upgrade, and then these events on every second open day."""
    days: Schedule = [[upgrade]]
    for name in names:
        days.append([])
        while not timetable.is_open(day_number(len(days))):
            days.append([])
        days.append([EVENTS[name]])
    return days


def announce_drills(days: Schedule, timetable: Timetable) -> None:
    timetable.drills = [
        day_number(day) for day, events in enumerate(days) if {pausing_drill, *IN_DRILL} & {*events}
    ]
