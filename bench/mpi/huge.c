/* huge is churn.c with its memory in transparent huge pages. */
#define HUGE_PAGES
#include "churn.c"
